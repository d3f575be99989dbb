//! The lines of a script's file.

use std::io::{BufRead, Read};

use super::Finding;

/// Room for the largest request in JSON.
const LINE_BYTES_MAX: u64 = 64 << 20;

/// Why a script has stopped.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("line {line}: {why}")]
pub struct LineError {
    /// It counts from 1.
    pub line: usize,
    /// The cause.
    pub why: String,
    /// The bug that the line has shown, if that is the cause.
    pub finding: Option<Box<Finding>>,
}

impl LineError {
    /// An error without a finding.
    pub fn new(line: usize, why: impl Into<String>) -> Self {
        Self { line, why: why.into(), finding: None }
    }
}

/// The lines that are neither blank nor comments, with their numbers. Stop at the first error.
pub fn lines(mut from: impl BufRead) -> impl Iterator<Item = Result<(usize, String), LineError>> {
    let all = (1..).map_while(move |number| match next(&mut from) {
        Ok(line) => Some(Ok((number, line?))),
        Err(why) => Some(Err(LineError::new(number, why))),
    });
    all.filter(|line| !matches!(line, Ok((_, text)) if text.is_empty() || text.starts_with('#')))
}

fn next(from: &mut impl BufRead) -> Result<Option<String>, String> {
    let mut bytes = Vec::new();
    match from.by_ref().take(LINE_BYTES_MAX + 1).read_until(b'\n', &mut bytes) {
        Err(error) => return Err(format!("it cannot be read: {error}")),
        Ok(0) => return Ok(None),
        Ok(count) if count as u64 > LINE_BYTES_MAX => return Err("it is above 64 MiB".into()),
        Ok(_) => {}
    }
    if bytes.starts_with(b"\0asm") {
        return Err(r#"this is a module, which a script loads with {"activate":"FILE"}"#.into());
    }
    let text = str::from_utf8(&bytes).ok().filter(|text| !text.contains('\0'));
    let text = text.ok_or("it is not text in UTF-8")?.trim_start_matches('\u{feff}').trim();
    // A first comment would otherwise hide the whole file.
    if text.contains('\r') {
        return Err("lines must end with LF or CRLF, not with CR alone".into());
    }
    Ok(Some(text.into()))
}
