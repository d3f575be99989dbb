//! Headers of answers, and answers of any size.

use balsa_sdk::limits::{COMMAND_RESPONSE_BYTES_MAX, RESULT_BYTES_MAX};
use balsa_sdk::prost::Message;
use balsa_sdk::{Status, View};

use crate::allowance::Allowance;
use crate::error;
use crate::mvccpb::KeyValue;
use crate::rpc::ResponseHeader;

/// A long answer leaves the module's memory in parts of this size.
pub(crate) const PART_BYTES: usize = 32 * 1024;
/// The longest answer of a query.
pub(crate) const QUERY_BYTES_MAX: u64 = 1 << 30;

/// The header of a command, which cannot know on which node it runs.
pub(crate) fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..Default::default() })
}

/// The header of a query.
pub(crate) fn node_header(ctx: &View, revision: i64) -> Option<ResponseHeader> {
    let node = ctx.node();
    let cluster_id = node.cluster_id as u64;
    Some(ResponseHeader { cluster_id, member_id: node.id, revision, raft_term: node.term })
}

/// What a method returns for an answer that may be too large for one piece.
pub(crate) fn of_any_size<M: Message + Default>(ctx: &View, answer: M) -> M {
    if answer.encoded_len() <= RESULT_BYTES_MAX {
        return answer;
    }
    ctx.append(&answer);
    M::default()
}

/// The same for a command, which fails if it is too large at all.
pub(crate) fn of_command<M: Message + Default>(ctx: &View, answer: M) -> Result<M, Status> {
    let bytes = answer.encoded_len();
    if bytes <= RESULT_BYTES_MAX {
        return Ok(answer);
    }
    error::ANSWER_TOO_LARGE.when(bytes > COMMAND_RESPONSE_BYTES_MAX)?;
    let mut encoded = Vec::with_capacity(bytes);
    answer.encode_raw(&mut encoded);
    ctx.append_encoded(&encoded);
    Ok(M::default())
}

/// Counts a key for the answer of a command, which so fails before it runs out of memory.
pub(crate) fn counted(left: &mut Allowance, kv: KeyValue) -> Result<KeyValue, Status> {
    error::ANSWER_TOO_LARGE.when(!left.take(kv.key.len() + kv.value.len())).map(|()| kv)
}
