//! A response with the results of live queries, in pieces: each large result is one, which all of
//! its streams share.

use std::mem;
use std::sync::Arc;

use balsa_protocol::live::{Update, WatchResponse};
use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};

use super::client::{Charge, Client, SMALL_BYTES};
use super::runs::Run;

/// The field `updates` of a [`WatchResponse`].
const UPDATES: u32 = 2;

pub(super) struct Response {
    /// The last one is small, and the stream's own.
    pub(super) pieces: Vec<Bytes>,
    large: Vec<Arc<Run>>,
}

impl Response {
    /// With the new results, each with the position of its query.
    pub(super) fn new(index: u64, results: &[(u32, Arc<Run>)]) -> Self {
        let mut own = WatchResponse { index, updates: Vec::new() }.encode_to_vec();
        let mut pieces = Vec::new();
        let mut large = Vec::new();
        for (query, run) in results {
            let rest = Update { query: *query, result: None, digest: run.digest.clone() };
            encode_key(UPDATES, WireType::LengthDelimited, &mut own);
            encode_varint((run.result.len() + rest.encoded_len()) as u64, &mut own);
            if run.result.len() <= SMALL_BYTES {
                own.extend_from_slice(&run.result);
            } else {
                pieces.extend([mem::take(&mut own).into(), run.result.clone()]);
                large.push(run.clone());
            }
            rest.encode_raw(&mut own);
        }
        let last = own.split_off(if own.len() > SMALL_BYTES { own.len() - 1 } else { 0 });
        pieces.extend([own, last].into_iter().filter(|it| !it.is_empty()).map(Bytes::from));
        Self { pieces, large }
    }

    /// Takes memory for all but the results that are on their way to other clients. The error is
    /// the number of bytes that it lacks.
    pub(super) fn charge(&self, client: &mut Client) -> Result<Vec<Arc<Charge>>, usize> {
        let mut bytes: usize = self.pieces.iter().map(Bytes::len).sum();
        let mut charges = Vec::new();
        let mut uncharged = Vec::new();
        for run in &self.large {
            match run.charge.lock().upgrade() {
                Some(charge) => {
                    bytes -= run.result.len();
                    charges.push(charge);
                }
                None => uncharged.push(run),
            }
        }
        let own = client.charge(bytes).ok_or(bytes)?;
        uncharged.into_iter().for_each(|run| *run.charge.lock() = Arc::downgrade(&own));
        charges.push(own);
        Ok(charges)
    }
}
