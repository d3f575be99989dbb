//! How cells are spelled. It is the same in all formats, and PostgreSQL reads it as it is.
//!
//! | type | |
//! |---|---|
//! | `Bool`, `Integer` | `true`, `-7` |
//! | `Float`, `Double` | the shortest exact form, `-0.0`, `1e300`, `NaN`, `Infinity`, `-Infinity` |
//! | `Text` | as it is, apart from [`NUL`] |
//! | `Enum` | the name, or a number that has none |
//! | `Bytes` | `\x00ff` |
//! | `Time`, `Duration` | `2026-12-27T08:30:00.000000001Z`, `-1.500s` |
//! | `Decimal`, `Date`, `TimeOfDay` | `-12.50`, `2026-12-27`, `08:30:00.5` |
//! | `Uuid` | with hyphens, in lower case |
//! | `Json` | protobuf's JSON, with defaults, the names of the `.proto`, and [`NUL`] |

use std::borrow::Cow;
use std::fmt::{self, Write};

use balsa_engine::inspect::typed_keys;

/// Stands for U+0000, which PostgreSQL cannot store. Unicode keeps it free for such uses.
pub const NUL: char = '\u{fdd0}';
/// Comes before a [`NUL`] or an `ESCAPE` that the text really has.
const ESCAPE: char = '\u{fdd1}';
/// The first byte of both.
const MARKS_START: u8 = 0xef;

/// Appends the cell for a text.
pub fn push_text(out: &mut String, text: &str) {
    if !has_byte(text, |byte| byte == 0 || byte == MARKS_START) {
        return out.push_str(text);
    }
    for character in text.chars() {
        match character {
            '\0' => out.push(NUL),
            NUL | ESCAPE => out.extend([ESCAPE, character]),
            _ => out.push(character),
        }
    }
}

/// The text that a cell stands for.
pub fn text(cell: &str) -> Cow<'_, str> {
    unescape(cell, "\0")
}

/// The JSON that a cell stands for.
pub fn json(cell: &str) -> Cow<'_, str> {
    unescape(cell, "\\u0000")
}

fn unescape<'a>(cell: &'a str, nul: &str) -> Cow<'a, str> {
    if !cell.as_bytes().contains(&MARKS_START) {
        return cell.into();
    }
    let mut text = String::new();
    let mut rest = cell.chars().peekable();
    while let Some(character) = rest.next() {
        match character {
            NUL => text.push_str(nul),
            ESCAPE => text.push(rest.next_if(|it| matches!(*it, NUL | ESCAPE)).unwrap_or(ESCAPE)),
            _ => text.push(character),
        }
    }
    text.into()
}

/// Appends the cell for JSON, or for a piece of it.
pub(crate) fn push_json(out: &mut String, mut json: &str) {
    while let Some((before, after)) = json.split_once('\\') {
        push_text(out, before);
        if let Some(rest) = after.strip_prefix("u0000") {
            out.push(NUL);
            json = rest;
        } else {
            out.extend(["\\", &after[..1]]);
            json = &after[1..];
        }
    }
    push_text(out, json);
}

/// Appends a text inside a cell of JSON.
pub(crate) fn push_json_text(out: &mut String, text: &str) {
    match has_byte(text, |byte| matches!(byte, 0..b' ' | b'"' | b'\\' | MARKS_START)) {
        true => push_json(out, &serde_json::Value::from(text).to_string()),
        false => out.extend(["\"", text, "\""]),
    }
}

/// Appends the cell for bytes.
pub fn push_bytes(out: &mut String, bytes: &[u8]) {
    let digit = |half: u8| if half < 10 { b'0' + half } else { b'a' - 10 + half };
    out.push_str("\\x");
    let mut digits = [[0; 2]; 64];
    for chunk in bytes.chunks(digits.len()) {
        for (pair, byte) in digits.iter_mut().zip(chunk) {
            *pair = [digit(byte >> 4), digit(byte & 15)];
        }
        out.push_str(str::from_utf8(digits[..chunk.len()].as_flattened()).expect("it is ASCII"));
    }
}

/// The bytes that a cell stands for.
pub fn bytes(cell: &str) -> Option<Vec<u8>> {
    typed_keys::hex(cell.strip_prefix("\\x")?)
}

pub(crate) fn push(out: &mut String, value: impl fmt::Display) {
    write!(out, "{value}").expect("a String takes everything");
}

/// Does not stop at the first, so that the compiler can test many bytes at once.
pub(crate) fn has_byte(text: &str, is_it: impl Fn(u8) -> bool) -> bool {
    text.bytes().fold(false, |has, byte| has | is_it(byte))
}
