//! Compressed answers. Their limit also applies to the inflated size.

use std::io::Read;

use balsa_protocol::limits::ANSWER_BYTES_MAX;
use flate2::bufread::{DeflateDecoder, MultiGzDecoder, ZlibDecoder};
use http::HeaderValue;

use super::Sent;
use super::answer::too_large;

/// `encoding` is the value of `content-encoding` or `grpc-encoding`.
pub(super) fn inflate(encoding: Option<&HeaderValue>, data: Vec<u8>) -> Result<Vec<u8>, Sent> {
    let encoding = encoding.map(|it| it.as_bytes().to_ascii_lowercase()).unwrap_or_default();
    let inflated = match (&encoding[..], &data[..]) {
        (b"" | b"identity", _) | (_, []) => return Ok(data),
        (b"gzip" | b"x-gzip", data) => read(MultiGzDecoder::new(data)),
        // Some servers leave out the frame of zlib.
        (b"deflate", data) => {
            read(ZlibDecoder::new(data)).or_else(|_| read(DeflateDecoder::new(data)))
        }
        _ => return Err(Sent::Unknown("the answer's encoding is not gzip or deflate".into())),
    };
    match inflated {
        Ok(inflated) if inflated.len() <= ANSWER_BYTES_MAX => Ok(inflated),
        Ok(_) => Err(too_large(ANSWER_BYTES_MAX)),
        Err(error) => Err(Sent::Unknown(format!("the answer cannot be inflated: {error}"))),
    }
}

fn read(decoder: impl Read) -> std::io::Result<Vec<u8>> {
    let mut inflated = Vec::new();
    decoder.take(ANSWER_BYTES_MAX as u64 + 1).read_to_end(&mut inflated)?;
    Ok(inflated)
}
