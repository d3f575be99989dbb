//! Reads a module from a file's bytes: WebAssembly, plain or compressed with zstd.
//!
//! The first bytes tell which, not the file's name. Hashes and sizes are those of the expanded
//! bytes.

use std::fs::File;
use std::io::{self, Read};
use std::path::Path;

use balsa_protocol::limits::MODULE_BYTES_MAX;
use bytes::Bytes;
use ruzstd::decoding::errors::{FrameDecoderError, ReadFrameHeaderError};
use ruzstd::decoding::{BlockDecodingStrategy, FrameDecoder};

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
pub fn expand(bytes: Vec<u8>) -> Result<Vec<u8>, Error> {
    if !is_zstd(&bytes) {
        return if bytes.len() > MODULE_BYTES_MAX { Err(Error::TooLarge) } else { Ok(bytes) };
    }
    let (mut rest, mut expanded) = (&bytes[..], Vec::new());
    while !rest.is_empty() {
        expanded.extend(frame(&mut rest, MODULE_BYTES_MAX - expanded.len())?);
    }
    Ok(expanded)
}

/// Whether these bytes begin with a zstd frame, or with a skippable one as those of `pzstd` do.
pub fn is_zstd(bytes: &[u8]) -> bool {
    matches!(bytes, [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..])
}

/// Takes a frame from `rest`, and returns its content.
fn frame(rest: &mut &[u8], bytes_max: usize) -> Result<Vec<u8>, Error> {
    if !is_zstd(rest) {
        return Err(Error::Damaged("other bytes follow its last frame"));
    }
    let blame = |rest: &[u8]| match rest {
        [] => Error::Truncated,
        _ => Error::Damaged("a frame is not valid"),
    };
    // The buffer of a new decoder grows with the content, whatever window the frame declares.
    let mut decoder = FrameDecoder::new();
    decoder.set_max_window_size(u64::MAX);
    match decoder.init(&mut *rest) {
        Ok(()) => {}
        Err(FrameDecoderError::ReadFrameHeaderError(ReadFrameHeaderError::SkipFrame {
            length,
            ..
        })) => {
            *rest = rest.get(length as usize..).ok_or(Error::Truncated)?;
            return Ok(Vec::new());
        }
        Err(FrameDecoderError::DictNotProvided { .. }) => return Err(Error::Dictionary),
        Err(_) => return Err(blame(rest)),
    }
    let decoded =
        decoder.decode_blocks(&mut *rest, BlockDecodingStrategy::UptoBytes(bytes_max + 1));
    let is_finished = decoded.map_err(|_| blame(rest))?;
    if !is_finished || decoder.can_collect() > bytes_max {
        return Err(Error::TooLarge);
    }
    let content = decoder.collect().unwrap_or_default();
    let stated = decoder.get_checksum_from_data();
    if stated.is_some() && stated != decoder.get_calculated_checksum() {
        return Err(Error::Damaged("its checksum is wrong"));
    }
    Ok(content)
}

/// At most [`MODULE_BYTES_MAX`] bytes; `None`: there are more.
pub fn bounded(file: impl Read) -> io::Result<Option<Vec<u8>>> {
    let mut bytes = Vec::new();
    file.take(MODULE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    Ok(Some(bytes).filter(|bytes| bytes.len() <= MODULE_BYTES_MAX))
}

#[cfg(test)]
mod tests {
    use ruzstd::encoding::{CompressionLevel, compress_to_vec};

    use super::*;
    use crate::wasm::embedded::KVSTORE;

    fn compressed(bytes: &[u8]) -> Vec<u8> {
        compress_to_vec(bytes, CompressionLevel::Fastest)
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
    }
}
