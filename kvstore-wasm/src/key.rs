//! State keys: a byte for the kind of row, and the client's key.
//!
//! Other rows begin with the name of their map, and no name begins with this byte.

use balsa_sdk::Status;

use crate::limits::KEY_BYTES_MAX;

/// Rows with a client's key and value.
pub(crate) const CLIENT: u8 = b'k';

/// The state key for a client's key. Fails if that is empty or too long.
pub(crate) fn stored(key: &[u8]) -> Result<Vec<u8>, Status> {
    if key.is_empty() {
        return Err(Status::invalid_argument("key is empty"));
    }
    if key.len() > KEY_BYTES_MAX {
        return Err(Status::invalid_argument("key is longer than 64 KiB"));
    }
    Ok(tagged(key))
}

/// The state key for a bound of a range, which may be empty.
pub(crate) fn bound(key: &[u8]) -> Result<Vec<u8>, Status> {
    if key.len() > KEY_BYTES_MAX {
        return Err(Status::invalid_argument(
            "prefix, start, end or page_token is longer than 64 KiB",
        ));
    }
    Ok(tagged(key))
}

fn tagged(key: &[u8]) -> Vec<u8> {
    let mut stored = Vec::with_capacity(key.len() + 1);
    stored.push(CLIENT);
    stored.extend_from_slice(key);
    stored
}

/// The client's key in a state key.
pub(crate) fn client(stored: &[u8]) -> &[u8] {
    &stored[1..]
}
