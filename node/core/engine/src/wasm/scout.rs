//! The limits of a call that runs only to warm the cache. Many run at once, so they are small. One
//! that reaches a limit has at least read the rows before that.

use balsa_protocol::limits::RESULT_BYTES_MAX;

use super::call::{Access, Call};
use super::nested::MODULES_MAX;
use crate::read_ahead::THREADS_MAX;

/// Instances at each depth. The outermost are for the scouts of commands and of queries.
pub(super) const SLOTS: [u32; MODULES_MAX] = [2 * THREADS_MAX, 8, 2, 1];
const FUEL_MAX: u64 = 20_000_000;
/// How much its memory may grow.
const GROWTH_BYTES_MAX: u64 = 1024 * 1024;
const WRITE_BYTES_MAX: u64 = 256 * 1024;
const WRITES_MAX: u64 = 1024;

/// Lowers the limits of `call`, whose module starts with `initial_bytes` of memory.
pub(super) fn limit(call: &mut Call, initial_bytes: u64) {
    call.fuel = call.fuel.min(FUEL_MAX);
    call.memory_bytes = call.memory_bytes.min(initial_bytes + GROWTH_BYTES_MAX);
    call.response_bytes = RESULT_BYTES_MAX;
    call.stack_slots = super::stack::SLOTS;
    if let Access::Write { writes_max, bytes_max } = &mut call.access {
        *writes_max = WRITES_MAX;
        *bytes_max = WRITE_BYTES_MAX;
    }
}
