//! Reads `.proto` files as editors save them.

use std::path::{Path, PathBuf};
use std::{fs, io};

use protox::Error;
use protox::file::{File, FileResolver, IncludeFileResolver};

use crate::error::mistake;

/// A directory of `.proto` files.
pub(crate) struct Directory(pub(crate) PathBuf);

impl FileResolver for Directory {
    fn resolve_path(&self, path: &Path) -> Option<String> {
        IncludeFileResolver::new(self.0.clone()).resolve_path(path)
    }

    fn open_file(&self, name: &str) -> Result<File, Error> {
        let path = self.0.join(name);
        let bytes = fs::read(&path).map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => Error::file_not_found(name),
            _ => mistake(format!("cannot read {}: {error}", path.display())),
        })?;
        let text = decode(&bytes).map_err(|why| mistake(format!("{name}: {why}")))?;
        // Only a file that `protox` has read itself is checked for others with its name.
        let is_plain = text.as_bytes() == bytes;
        let file = if is_plain { File::open(name, &path) } else { File::from_source(name, &text) };
        file.map_err(|error| match text.lines().position(is_edition) {
            Some(at) => mistake(format!(
                "{name}:{}: editions are not supported, since the protobuf libraries for Rust \
                 lack them: write `syntax = \"proto3\";`, and `optional` before each field that \
                 needs presence",
                at + 1
            )),
            None => error,
        })
    }
}

/// `edition = "2023";`
fn is_edition(line: &str) -> bool {
    let value = line.trim_start().strip_prefix("edition").map(str::trim_start);
    let value = value.and_then(|rest| rest.strip_prefix('='));
    value.is_some_and(|value| value.trim_start().starts_with(['"', '\'']))
}

/// Text in UTF-8 or UTF-16, without a byte order mark and without carriage returns.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let wide = |unit: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes.as_chunks::<2>();
        let text = String::from_utf16(&pairs.iter().copied().map(unit).collect::<Vec<_>>()).ok();
        let text = text.filter(|text| rest.is_empty() && !text.contains('\0'));
        text.ok_or("it is neither UTF-8 nor UTF-16; save it as UTF-8")
    };
    let text = match bytes {
        [0xff, 0xfe, ..] | [1..0x80, 0, ..] => wide(u16::from_le_bytes)?,
        [0xfe, 0xff, ..] | [0, ..] => wide(u16::from_be_bytes)?,
        _ => String::from_utf8(bytes.to_vec()).map_err(|error| {
            let lines = bytes[..error.utf8_error().valid_up_to()].split(|byte| *byte == b'\n');
            format!("line {} is not UTF-8; save it as UTF-8", lines.count())
        })?,
    };
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}
