//! As much JSON as talking to the host takes.
//!
//! This does not use `serde_json`, which would then be linked into the tests of every module. That
//! crate lets numbers be compared with its `Value`, so `assert_eq!(ids, [])` and
//! `assert_eq!(total, prices.iter().sum())` would no longer compile there.

use std::collections::BTreeMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};

/// A reply, or a part of one. What is absent reads as empty.
#[derive(Debug, PartialEq)]
pub(super) enum Json {
    Null,
    /// A number or a boolean.
    Word(String),
    Text(String),
    List(Vec<Json>),
    Object(Vec<(String, Json)>),
}

impl Json {
    /// Reads JSON as the host writes it: without spaces, and without escaped surrogates.
    pub(super) fn parse(mut text: &str) -> Option<Self> {
        value(&mut text)
    }

    pub(super) fn get(&self, name: &str) -> &Self {
        self.members().iter().find(|it| it.0 == name).map_or(&Self::Null, |it| &it.1)
    }

    pub(super) fn members(&self) -> &[(String, Self)] {
        if let Self::Object(members) = self { members } else { &[] }
    }

    pub(super) fn items(&self) -> &[Self] {
        if let Self::List(items) = self { items } else { &[] }
    }

    pub(super) fn text(&self) -> &str {
        if let Self::Text(text) = self { text } else { "" }
    }

    pub(super) fn number(&self) -> Option<u64> {
        if let Self::Word(word) = self { word.parse().ok() } else { None }
    }

    /// Decodes base64.
    pub(super) fn bytes(&self) -> Vec<u8> {
        BASE64_STANDARD.decode(self.text()).expect("the host writes base64")
    }
}

fn skip(rest: &mut &str, start: char) -> bool {
    rest.strip_prefix(start).map(|after| *rest = after).is_some()
}

fn value(rest: &mut &str) -> Option<Json> {
    if skip(rest, '[') {
        until(']', rest, value).map(Json::List)
    } else if skip(rest, '{') {
        let member =
            |rest: &mut &str| Some((string(rest).filter(|_| skip(rest, ':'))?, value(rest)?));
        until('}', rest, member).map(Json::Object)
    } else if rest.starts_with('"') {
        string(rest).map(Json::Text)
    } else {
        let word;
        (word, *rest) = rest.split_at(rest.find([',', ']', '}']).filter(|end| *end > 0)?);
        Some(if word == "null" { Json::Null } else { Json::Word(word.into()) })
    }
}

fn until<T>(end: char, rest: &mut &str, item: fn(&mut &str) -> Option<T>) -> Option<Vec<T>> {
    let mut items = Vec::new();
    while !skip(rest, end) {
        items.push(item(rest)?);
        skip(rest, ',');
    }
    Some(items)
}

fn string(rest: &mut &str) -> Option<String> {
    let (mut chars, mut text) = (rest.strip_prefix('"')?.chars(), String::new());
    loop {
        text.push(match chars.next()? {
            '"' => break,
            '\\' => match chars.next()? {
                'b' => '\x08',
                'f' => '\x0c',
                'n' => '\n',
                'r' => '\r',
                't' => '\t',
                'u' => {
                    let digits: String = chars.by_ref().take(4).collect();
                    char::from_u32(u32::from_str_radix(&digits, 16).ok()?)?
                }
                other => other,
            },
            other => other,
        });
    }
    *rest = chars.as_str();
    Some(text)
}

pub(super) fn quoted(text: &str) -> String {
    let escaped = text.chars().map(|char| match char {
        ..' ' | '"' | '\\' => format!("\\u{:04x}", u32::from(char)),
        _ => char.into(),
    });
    format!("\"{}\"", escaped.collect::<String>())
}

pub(super) fn list(texts: &[&str]) -> String {
    format!("[{}]", texts.iter().map(|text| quoted(text)).collect::<Vec<_>>().join(","))
}

/// Each name with the list of its values.
pub(super) fn object<'a>(pairs: impl Iterator<Item = (&'a str, &'a str)>) -> String {
    let mut lists = BTreeMap::<_, Vec<_>>::new();
    pairs.for_each(|(name, value)| lists.entry(name).or_default().push(value));
    let members = lists.iter().map(|(name, values)| format!("{}:{}", quoted(name), list(values)));
    format!("{{{}}}", members.collect::<Vec<_>>().join(","))
}

/// With quotes.
pub(super) fn base64(bytes: &[u8]) -> String {
    quoted(&BASE64_STANDARD.encode(bytes))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn quoting_and_parsing_agree_with_serde(chars: Vec<char>, number: u64) {
            let text = String::from_iter(chars);
            assert_eq!(serde_json::from_str::<String>(&quoted(&text)).unwrap(), text);
            let line = serde_json::json!({ "a": [text, {}, [], -1.5], "b": number }).to_string();
            let json = Json::parse(&line).unwrap();
            assert_eq!(json.get("a").items()[0].text(), text);
            assert_eq!(json.get("b").number(), Some(number));
            assert_eq!(Json::parse(&line[..line.len() - 1]), None);
        }

        #[test]
        fn base64_keeps_all_bytes(bytes: Vec<u8>) {
            assert_eq!(Json::parse(&base64(&bytes)).unwrap().bytes(), bytes);
        }
    }

    #[test]
    fn base64_is_the_standard_one() {
        assert_eq!(base64(b"\xfb\xff\xbffoob"), "\"+/+/Zm9vYg==\"");
    }
}
