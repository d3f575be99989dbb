//! The text of `config.rights`, such as `root readwrite *, monitor read /service/*`.

use balsa_sdk::{Bytes, Status};

use super::keys::{KeyRange, Keys};

pub(crate) fn check(text: &str) -> Result<(), Status> {
    let (readable, writable) = parse(text, |_| true)?;
    if readable.is_empty() && writable.is_empty() {
        return Err(Status::invalid_argument("config.rights is empty: remove it, or name a right"));
    }
    Ok(())
}

/// The keys that some roles may read, and those that they may write.
pub(super) fn parse(text: &str, has_role: impl Fn(&str) -> bool) -> Result<(Keys, Keys), Status> {
    let (mut readable, mut writable) = (Vec::new(), Vec::new());
    for right in text.split(',').map(str::trim_ascii) {
        let wrong = |why| Status::invalid_argument(format!("config.rights has \"{right}\": {why}"));
        let mut words = right.split_ascii_whitespace();
        let Some(role) = words.next().filter(|role| has_role(role)) else { continue };
        let (Some(access), Some(keys), None) = (words.next(), words.next(), words.next()) else {
            return Err(wrong("write three words between commas, such as \"app read /app/*\""));
        };
        if role.contains('*') {
            return Err(wrong("name one role of an [[allow]], without *"));
        }
        let range = range(keys).map_err(wrong)?;
        match access {
            "read" => readable.push(range),
            "write" => writable.push(range),
            "readwrite" => {
                readable.push(range.clone());
                writable.push(range);
            }
            _ => return Err(wrong("the second word must be read, write or readwrite")),
        }
    }
    Ok((Keys::union(readable), Keys::union(writable)))
}

fn range(keys: &str) -> Result<KeyRange, &'static str> {
    match keys.strip_suffix('*') {
        Some(prefix) => unescape(prefix).map(KeyRange::prefix),
        None => unescape(keys).map(KeyRange::key),
    }
}

fn unescape(text: &str) -> Result<Bytes, &'static str> {
    let (mut rest, mut key) = (text.bytes(), Vec::with_capacity(text.len()));
    while let Some(byte) = rest.next() {
        let mut digit = || {
            let digit = rest.next().and_then(|digit| char::from(digit).to_digit(16));
            digit.ok_or("% needs two hexadecimal digits; write %25 for the character")
        };
        key.push(match byte {
            b'*' => return Err("* can only be at the end; write %2A for the character"),
            b'%' => (16 * digit()? + digit()?) as u8,
            _ => byte,
        });
    }
    Ok(key.into())
}
