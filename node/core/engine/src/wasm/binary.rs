//! Reads a module from a file's bytes: WebAssembly, plain or compressed with zstd.
//!
//! The first bytes tell which, not the file's name. Hashes and sizes are those of the expanded
//! bytes.

use std::fs::File;
use std::io::{self, Cursor, Read};
use std::path::Path;

use balsa_protocol::limits::MODULE_BYTES_MAX;
use bytes::Bytes;
use zstd::zstd_safe::zstd_sys::ZSTD_ErrorCode as Code;
use zstd::zstd_safe::{self, ErrorCode};

use super::{Inspection, Rejection};

/// Why a file is not a module. The message follows the file's name.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// There is no file.
    #[error("does not exist")]
    Missing,
    /// It cannot be read.
    #[error("cannot be read: {0}")]
    Unreadable(io::Error),
    /// Before or after decompression.
    #[error("has more than {MODULE_BYTES_MAX} bytes, the limit for modules")]
    TooLarge,
    /// It ends within a frame.
    #[error("is not a complete zstd file")]
    Truncated,
    /// It cannot be decompressed.
    #[error("is a damaged zstd file: {0}")]
    Damaged(&'static str),
    /// It is valid, but not by itself.
    #[error("is compressed with a zstd dictionary; compress it without -D")]
    Dictionary,
    /// It is truncated, or not WebAssembly.
    #[error("is not a module: {0}")]
    NotAModule(#[from] Rejection),
}

/// Reads the module in the file at `path`.
pub fn read(path: &Path) -> Result<Bytes, Error> {
    let bytes = File::open(path).and_then(bounded).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Error::Missing,
        _ => Error::Unreadable(error),
    })?;
    module(bytes.ok_or(Error::TooLarge)?)
}

/// The module in a file's `bytes`.
pub fn module(bytes: Vec<u8>) -> Result<Bytes, Error> {
    let wasm = expand(bytes)?;
    Inspection::of(&wasm)?;
    Ok(wasm.into())
}

/// Decompresses zstd, to at most [`MODULE_BYTES_MAX`] bytes.
pub fn expand(mut bytes: Vec<u8>) -> Result<Vec<u8>, Error> {
    if !is_zstd(&bytes) {
        return if bytes.len() > MODULE_BYTES_MAX { Err(Error::TooLarge) } else { Ok(bytes) };
    }

    // The output is the decoder's only window, so a frame cannot ask for more memory. Pages that
    // are never written take none.
    let mut expanded = Vec::with_capacity(MODULE_BYTES_MAX);
    let mut rest = &mut bytes[..];
    while !rest.is_empty() {
        if !is_zstd(rest) {
            return Err(Error::Damaged("other bytes follow its last frame"));
        }
        limit_window(rest);

        // If the frame has no end, decompressing it gives the reason.
        let length = zstd_safe::find_frame_compressed_size(rest).unwrap_or(rest.len());
        let (frame, later_frames) = rest.split_at_mut(length);
        let end = expanded.len() as u64;
        let mut output = Cursor::new(&mut expanded);
        output.set_position(end);
        zstd_safe::decompress(&mut output, frame).map_err(explain)?;
        rest = later_frames;
    }

    expanded.shrink_to_fit();
    Ok(expanded)
}

/// Whether these bytes begin with a zstd frame, or with a skippable one as those of `pzstd` do.
pub fn is_zstd(bytes: &[u8]) -> bool {
    matches!(bytes, [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

/// Lowers the window that a frame declares to 2 GiB. The format allows terabytes, which the library
/// rejects, but no module is large enough to tell the difference (RFC 8878, section 3.1.1.1).
fn limit_window(frame: &mut [u8]) {
    const HAS_NO_WINDOW: u8 = 0x20;
    const TWO_GIB: u8 = (31 - 10) << 3;

    if let [0x28, _, _, _, flags, window, ..] = frame
        && *flags & HAS_NO_WINDOW == 0
    {
        *window = TWO_GIB.min(*window);
    }
}

fn explain(error: ErrorCode) -> Error {
    let is = |code| zstd_safe::is_error_kind(error, code);
    if is(Code::ZSTD_error_dstSize_tooSmall) {
        Error::TooLarge
    } else if is(Code::ZSTD_error_srcSize_wrong) {
        Error::Truncated
    } else if is(Code::ZSTD_error_dictionary_wrong) {
        Error::Dictionary
    } else if is(Code::ZSTD_error_checksum_wrong) {
        Error::Damaged("its checksum is wrong")
    } else {
        Error::Damaged("a frame is not valid")
    }
}

/// At most [`MODULE_BYTES_MAX`] bytes; `None`: there are more.
pub fn bounded(file: impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    file.take(MODULE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(Some(bytes).filter(|bytes| bytes.len() <= MODULE_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wasm::embedded::KVSTORE;

    fn compressed(bytes: &[u8]) -> Vec<u8> {
        let mut compressor = zstd::bulk::Compressor::new(1).unwrap();
        compressor.include_checksum(true).unwrap();
        compressor.compress(bytes).unwrap()
    }

    #[test]
    fn a_module_is_the_same_plain_and_compressed() {
        assert_eq!(module(KVSTORE.to_vec()).unwrap(), KVSTORE);
        let (head, tail) = KVSTORE.split_at(1000);
        assert_eq!(module([compressed(head), compressed(tail)].concat()).unwrap(), KVSTORE);
    }

    #[test]
    fn truncated_and_damaged_modules_are_errors() {
        let packed = compressed(KVSTORE);
        for part in 1..10 {
            assert!(module(KVSTORE[..KVSTORE.len() * part / 10].to_vec()).is_err());
            assert!(module(packed[..packed.len() * part / 10].to_vec()).is_err());
        }
        let mut flipped = packed;
        let middle = flipped.len() / 2;
        flipped[middle] ^= 0x10;
        assert!(matches!(module(flipped), Err(Error::Damaged(_))));
        assert!(matches!(module(Vec::new()), Err(Error::NotAModule(Rejection::Module(_)))));
    }

    #[test]
    fn frames_may_be_skippable_and_have_any_window() {
        let skippable = &b"\x5e\x2a\x4d\x18\x01\0\0\0x"[..];
        // `printf a | zstd --long=31 --no-check`
        let long = &b"\x28\xb5\x2f\xfd\0\xa8\x09\0\0a"[..];
        assert_eq!(expand([skippable, long, skippable, long, skippable].concat()).unwrap(), b"aa");
        let largest_window = b"\x28\xb5\x2f\xfd\0\xf8\x09\0\0a";
        assert_eq!(expand(largest_window.to_vec()).unwrap(), b"a");
        // Blocks of 128 KiB, without an end.
        let bomb = [&long[..6], &b"\x02\0\x10a".repeat(1000)].concat();
        for (file, cause) in [
            (&bomb[..], "the limit for modules"),
            (&skippable[..8], "not a complete"),
            (&long[..9], "not a complete"),
            (&[long, b"\n"].concat(), "other bytes follow"),
            (b"\x28\xb5\x2f\xfd\x01\0\x07\x09\0\0a", "dictionary"),
        ] {
            let error = expand(file.to_vec()).unwrap_err().to_string();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn decompression_is_limited() {
        let bomb = compressed(&vec![0; MODULE_BYTES_MAX + 1]);
        assert!(bomb.len() < 100_000);
        assert!(matches!(expand(bomb), Err(Error::TooLarge)));
        assert!(matches!(expand(vec![0; MODULE_BYTES_MAX + 1]), Err(Error::TooLarge)));

        let half = compressed(&vec![0; MODULE_BYTES_MAX / 2]);
        assert_eq!(expand(half.repeat(2)).unwrap().len(), MODULE_BYTES_MAX);
        let one_more = [half.repeat(2), compressed(b"a")].concat();
        assert!(matches!(expand(one_more), Err(Error::TooLarge)));
    }
}
