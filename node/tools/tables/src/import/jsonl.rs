//! The objects of a JSON file, and their members. Values stay text, so that no number is rounded.

use std::borrow::Cow;

use serde::de::IgnoredAny;

use super::Flaw;
use super::lines::Lines;

/// Replaces `object` by the next element of an array, and returns its first line. Only one element
/// is in memory, even if the whole array is one line.
pub(super) fn next_in_array(
    lines: &mut Lines<'_>,
    object: &mut String,
    is_first: bool,
) -> Result<Option<u64>, Flaw> {
    let mut depth = 0;
    let mut is_in_string = false;
    let mut is_escaped = false;
    let mut is_end = |byte: &u8| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_in_string = !is_in_string,
            b'{' if !is_in_string => depth += 1,
            b'}' if !is_in_string => {
                depth -= 1;
                return depth <= 0;
            }
            _ => {}
        }
        false
    };
    object.clear();
    lines.append_until(object, |bytes| bytes.iter().position(&mut is_end))?;

    let before: String = object.drain(..object.find('{').unwrap_or(object.len())).collect();
    let is_counted = std::mem::take(&mut lines.is_after_cr) && before.starts_with('\n');
    let line = lines.number + 1 + before.matches('\n').count() as u64 - u64::from(is_counted);
    lines.number = line - 1 + object.matches('\n').count() as u64;
    match (&*before.replace(char::is_whitespace, ""), is_first, object.is_empty()) {
        ("[", true, false) | (",", false, false) => Ok(Some(line)),
        ("[]", true, true) | ("]", false, true) => Ok(None),
        _ => Err(Flaw::at(line, "the array must have objects with commas between, and end with ]")),
    }
}

/// Visits the name and the JSON of each member.
pub(super) fn members(
    line: &str,
    mut visit: impl FnMut(&str, &str) -> Result<(), Flaw>,
) -> Result<(), Flaw> {
    let mut rest = line.trim().strip_prefix('{').ok_or_else(|| malformed(line))?;
    if rest.trim_start() == "}" {
        return Ok(());
    }
    loop {
        let (name, json) = member(&mut rest).ok_or_else(|| malformed(line))?;
        visit(&text(name)?, json)?;
        if rest == "}" {
            return Ok(());
        }
        rest = rest.strip_prefix(',').ok_or_else(|| malformed(line))?;
    }
}

/// The content of a string. Other values stay as they are.
pub(super) fn text(json: &str) -> Result<Cow<'_, str>, Flaw> {
    match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        None => Ok(json.into()),
        Some(text) if !text.contains('\\') => Ok(text.into()),
        Some(_) => serde_json::from_str(json).map(Cow::Owned).map_err(|error| flaw(&error)),
    }
}

/// Without serde's position, which is not the one in the file.
pub(super) fn flaw(error: &serde_json::Error) -> Flaw {
    let position = format!(" at line {} column {}", error.line(), error.column());
    Flaw::new(format_args!("{:.1000}", error.to_string().trim_end_matches(&position)))
}

fn member<'a>(rest: &mut &'a str) -> Option<(&'a str, &'a str)> {
    let name = value(rest).filter(|name| name.starts_with('"'))?;
    *rest = rest.strip_prefix(':')?;
    Some((name, value(rest)?))
}

/// Takes the JSON at the start of `rest`.
pub(super) fn value<'a>(rest: &mut &'a str) -> Option<&'a str> {
    let mut values = serde_json::Deserializer::from_str(rest).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, after) = rest.split_at(values.byte_offset());
    *rest = after.trim_start();
    Some(value.trim_start())
}

fn malformed(line: &str) -> Flaw {
    let rule = "each row must be one JSON object, on its own line or in an array";
    match serde_json::from_str::<IgnoredAny>(line.trim_end()) {
        Ok(_) => Flaw::new(rule),
        Err(error) => Flaw::new(format!("{}; {rule}", flaw(&error))).in_column(error.column()),
    }
}
