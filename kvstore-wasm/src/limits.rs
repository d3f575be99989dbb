//! Limits of requests and responses, as documented in `proto/kvstore.proto`.

use balsa_sdk::Status;
use balsa_sdk::limits::RESULT_BYTES_MAX;

pub(crate) const KEY_BYTES_MAX: usize = 64 * 1024;
pub(crate) const VALUE_BYTES_MAX: usize = 1024 * 1024;
/// Items of a response. The rest of the host's limit is for a page token, which contains a key, and
/// for framing.
pub(crate) const RESPONSE_BYTES_MAX: usize = RESULT_BYTES_MAX - 2 * KEY_BYTES_MAX;
/// Keys in one page of a list.
pub(crate) const LIST_ITEMS_MAX: usize = 10_000;
/// Keys past their time to live that one list steps over, and their bytes.
pub(crate) const SKIPPED_ITEMS_MAX: usize = 10_000;
pub(crate) const SKIPPED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Keys that one call deletes. This takes about ten milliseconds, during which other commands wait.
pub(crate) const DELETE_ITEMS_MAX: usize = 10_000;
/// The same while a history is kept: its events must fit one message.
pub(crate) const DELETE_ITEMS_KEPT_MAX: usize = 2_000;
pub(crate) const DELETE_BYTES_KEPT_MAX: usize = 256 * 1024;
/// Bytes of keys and values in the events of one edit.
pub(crate) const EDIT_BYTES_KEPT_MAX: usize = 2 * 1024 * 1024;
/// Changes that a history has at least: more than one command can make.
pub(crate) const HISTORY_CHANGES_MIN: u64 = 2_500;
/// Bytes of old changes that one call deletes, with [`ROW_WORK`] for each row: about 10 000 small
/// ones. This takes more than half of a command's fuel.
pub(crate) const TRIM_WORK_MAX: i64 = 11 * 1024 * 1024;
pub(crate) const ROW_WORK: i64 = 1024;
/// A larger previous value is left out of an event.
pub(crate) const PREVIOUS_BYTES_MAX: usize = 1024;
/// Bytes of keys that one alarm deletes, and 1 KiB for each. With short keys and with long ones,
/// and with a history, this takes about half of a command's fuel at most.
pub(crate) const EXPIRE_BYTES_MAX: usize = 512 * 1024;
/// Pages that one call counts, and their size. Together about 100 000 keys, which use little of a
/// query's fuel. A page has fewer keys if their values are large, because the host reads them.
pub(crate) const COUNT_PAGES_MAX: usize = 10;
pub(crate) const COUNT_PAGE_BYTES: usize = 1024 * 1024;
/// Comparisons of a transaction, and operations of each branch. The same as etcd's default.
pub(crate) const TXN_OPERATIONS_MAX: usize = 128;

pub(crate) fn check_value(value: &[u8]) -> Result<(), Status> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(Status::invalid_argument("value is longer than 1 MiB"));
    }
    Ok(())
}

pub(crate) fn response_too_large() -> Status {
    Status::resource_exhausted("the response would be larger than 4 MiB - 64 KiB")
}
