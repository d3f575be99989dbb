//! Compares a reply with what its line expects.

use prost_reflect::MessageDescriptor;
use serde_json::Value;

/// Characters of a value that an error shows.
const SHOWN: usize = 400;

/// The first difference. Objects may have further members, and `null` expects that one is absent.
pub(super) fn difference(path: &str, expected: &Value, actual: &Value) -> Option<String> {
    match (expected, actual) {
        (Value::Object(expected), Value::Object(members)) => {
            expected.iter().find_map(|(name, expected)| match members.get(name) {
                Some(actual) => difference(&format!("{path}.{name}"), expected, actual),
                None if expected.is_null() => None,
                None => Some(format!("{path} has no `{name}`: it is {}", cut(actual))),
            })
        }
        (Value::Array(expected), Value::Array(actual)) if expected.len() == actual.len() => {
            let mut pairs = expected.iter().zip(actual).enumerate();
            pairs.find_map(|(at, (one, other))| difference(&format!("{path}[{at}]"), one, other))
        }
        // Protobuf writes integers of 64 bits as strings, and 1 as 1.0 in a double.
        (Value::Number(number), Value::String(text))
            if text.parse().ok().as_ref() == Some(number) =>
        {
            None
        }
        (Value::Number(one), Value::Number(other))
            if other.is_f64() && one.as_f64() == other.as_f64() =>
        {
            None
        }
        _ if expected == actual => None,
        _ => Some(format!("{path} is {}, expected {}", cut(actual), cut(expected))),
    }
}

/// Fails if an expected message, or a list of them, names a field that its type does not have.
/// Such a field would always be absent.
pub(super) fn check_names(expected: &Value, of: &MessageDescriptor) -> Result<(), String> {
    match expected {
        _ if of.package_name() == "google.protobuf" => Ok(()),
        Value::Array(items) => items.iter().try_for_each(|item| check_names(item, of)),
        Value::Object(members) => members.iter().try_for_each(|(name, value)| {
            let field =
                if of.is_map_entry() { of.get_field(2) } else { of.get_field_by_json_name(name) };
            match field {
                Some(field) => {
                    field.kind().as_message().map_or(Ok(()), |of| check_names(value, of))
                }
                None if of.get_extension_by_json_name(name).is_some() => Ok(()),
                None => {
                    let names: Vec<_> = of.fields().map(|it| it.json_name().to_owned()).collect();
                    Err(format!("`expect`: {} has no `{name}`, but {names:?}", of.full_name()))
                }
            }
        }),
        _ => Ok(()),
    }
}

fn cut(value: &Value) -> String {
    let text = value.to_string();
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn an_expectation_is_a_part_of_the_reply() {
        let reply = json!({ "a": [{ "n": "18446744073709551615", "x": 1.0 }], "b": "007" });
        let compare = |expected| difference("reply", &expected, &reply);
        assert_eq!(compare(json!({ "a": [{ "n": u64::MAX, "x": 1 }], "c": null })), None);
        for (expected, start) in [
            (json!({ "a": [{ "n": u64::MAX - 1 }] }), "reply.a[0].n is "),
            (json!({ "a": [] }), "reply.a is "),
            (json!({ "b": 7 }), r#"reply.b is "007", expected 7"#),
            (json!({ "b": null }), "reply.b is "),
            (json!({ "c": 0 }), "reply has no `c`"),
        ] {
            assert!(compare(expected).unwrap().starts_with(start), "{start}");
        }
    }
}
