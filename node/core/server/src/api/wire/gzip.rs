//! Requests that are compressed with gzip. Their limit applies to the inflated size.

use std::io::Read;

use balsa_protocol::Reason;
use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use tokio::sync::Semaphore;
use tonic::Status;

use super::status::failure;

/// Inflating this much takes a fraction of a millisecond.
const SMALL_BYTES: usize = 32 * 1024;

/// Inflates `data` to at most `max` bytes. Large results are made on a blocking thread, one at a
/// time. The caller charges the result to its client.
pub(crate) async fn inflate(data: Bytes, max: usize) -> Result<Bytes, Status> {
    let too_large = || {
        let why = format!("the request has more than {max} bytes once it is inflated");
        failure(Reason::RequestTooLarge, &why)
    };
    // Empty blocks take time, and have no result.
    if data.len() <= SMALL_BYTES / 8
        && let Some(small) = up_to(&data, SMALL_BYTES.min(max))?
    {
        return Ok(small);
    }
    one_at_a_time(move || up_to(&data, max)).await??.ok_or_else(too_large)
}

/// Runs `work`, which takes milliseconds and megabytes, on a blocking thread.
pub(crate) async fn one_at_a_time<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    static TURN: Semaphore = Semaphore::const_new(1);
    let turn = TURN.acquire().await;
    let done = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        work()
    });
    done.await.map_err(|error| Status::internal(error.to_string()))
}

/// `None` if there are more than `max` bytes.
fn up_to(data: &[u8], max: usize) -> Result<Option<Bytes>, Status> {
    let mut inflated = Vec::new();
    MultiGzDecoder::new(data).take(max as u64 + 1).read_to_end(&mut inflated).map_err(|error| {
        failure(Reason::InvalidMessage, &format!("the request is not valid gzip: {error}"))
    })?;
    Ok((inflated.len() <= max).then(|| inflated.into()))
}
