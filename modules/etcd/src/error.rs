//! etcd's errors. Its clients recognize them by their texts.

use balsa_sdk::Code::{
    self, DataLoss, FailedPrecondition, InvalidArgument, NotFound, OutOfRange, ResourceExhausted,
    Unknown,
};
use balsa_sdk::Status;

pub(crate) struct Error(Code, pub(crate) &'static str);

impl Error {
    /// As Go prints it. Clients compare the reason of a cancelled watcher with this.
    pub(crate) fn as_reason(&self) -> String {
        format!("rpc error: code = {:?} desc = {}", self.0, self.1)
    }

    /// Fails with this error if the condition holds.
    pub(crate) fn when(self, condition: bool) -> Result<(), Status> {
        if condition { Err(self.into()) } else { Ok(()) }
    }
}

impl From<Error> for Status {
    fn from(Error(code, text): Error) -> Self {
        Self::new(code, text)
    }
}

pub(crate) const EMPTY_KEY: Error = Error(InvalidArgument, "etcdserver: key is not provided");
pub(crate) const KEY_NOT_FOUND: Error = Error(InvalidArgument, "etcdserver: key not found");
pub(crate) const VALUE_PROVIDED: Error = Error(InvalidArgument, "etcdserver: value is provided");
pub(crate) const LEASE_PROVIDED: Error = Error(InvalidArgument, "etcdserver: lease is provided");
pub(crate) const TOO_MANY_OPS: Error =
    Error(InvalidArgument, "etcdserver: too many operations in txn request");
pub(crate) const DUPLICATE_KEY: Error =
    Error(InvalidArgument, "etcdserver: duplicate key given in txn request");
pub(crate) const TOO_LARGE: Error = Error(InvalidArgument, "etcdserver: request is too large");
pub(crate) const COMPACTED: Error =
    Error(OutOfRange, "etcdserver: mvcc: required revision has been compacted");
pub(crate) const FUTURE_REVISION: Error =
    Error(OutOfRange, "etcdserver: mvcc: required revision is a future revision");
pub(crate) const NO_SPACE: Error =
    Error(ResourceExhausted, "etcdserver: mvcc: database space exceeded");
pub(crate) const CORRUPT: Error = Error(DataLoss, "etcdserver: corrupt cluster");
pub(crate) const LEASE_NOT_FOUND: Error = Error(NotFound, "etcdserver: requested lease not found");
pub(crate) const LEASE_EXISTS: Error =
    Error(FailedPrecondition, "etcdserver: lease already exists");
pub(crate) const TTL_TOO_LARGE: Error = Error(OutOfRange, "etcdserver: too large lease TTL");
pub(crate) const AUTH_IS_OFF: Error =
    Error(FailedPrecondition, "etcdserver: authentication is not enabled");
pub(crate) const PERMISSION_DENIED: Error =
    Error(Code::PermissionDenied, "etcdserver: permission denied");
pub(crate) const NO_USER: Error = Error(InvalidArgument, "etcdserver: user name is empty");
pub(crate) const SESSION_EXPIRED: Error = Error(Unknown, "mutex: session is expired");
pub(crate) const NOT_ELECTED: Error = Error(Unknown, "election: not leader");
pub(crate) const NOBODY_ELECTED: Error = Error(Unknown, "election: no leader");
pub(crate) const NO_LEADER_KEY: Error = Error(Unknown, "\"leader\" field must be provided");

// etcd does not have these limits.
pub(crate) const TOO_MANY_DELETIONS: Error = Error(
    ResourceExhausted,
    "one call can delete 120000 keys, whose names have 24 MiB; nothing was changed: delete the \
     keys in smaller ranges",
);
pub(crate) const TOO_MUCH_WORK: Error = Error(
    ResourceExhausted,
    "this transaction looks at too many keys for one that writes; nothing was changed: compare and \
     delete smaller ranges, and read with Range",
);
pub(crate) const STORES_TOO_MUCH: Error = Error(
    ResourceExhausted,
    "this write would store more than max_request_bytes, and max_bytes has no room for that; \
     nothing was changed: split it, compact the history, or raise max_bytes",
);
pub(crate) const TXN_WRITES: Error = Error(InvalidArgument, "this transaction writes: use Txn");
pub(crate) const STILL_DELETING: Error = Error(
    ResourceExhausted,
    "too many deletions are still being written; nothing was changed: try again in a few \
     seconds, or with fewer ranges",
);
pub(crate) const ANSWER_TOO_LARGE: Error = Error(
    ResourceExhausted,
    "the answer is too large: a write can return 120000 keys and 15 MiB, and a read 1 GiB within \
     node.client_memory_bytes; nothing was changed: leave out prev_kv, or use Range with a limit",
);

/// Locks and elections report the errors of keys and leases without their codes.
pub(crate) fn without_code(status: Status) -> Status {
    Status::new(Unknown, status.message().to_owned())
}
