//! The host's limits. A call that exceeds one traps, so modules should check sizes that depend on
//! requests, and return a [`Status`](crate::Status).

/// A stored key: 64 KiB for a client's key, and room for a prefix. Keys cannot be empty.
pub const STORED_KEY_BYTES_MAX: usize = 64 * 1024 + 64;
/// A stored value: 1 MiB for a client's value, and room for a header.
pub const STORED_BYTES_MAX: usize = 1024 * 1024 + 64;
/// An encoded response. Less than 4 MiB, the default limit of gRPC clients.
pub const RESULT_BYTES_MAX: usize = 4 * 1024 * 1024 - 64 * 1024;
/// The response of a command with [parts](crate::View::append), whatever its [`Limits`] say.
pub const COMMAND_RESPONSE_BYTES_MAX: usize = 15 * 1024 * 1024;
/// An encoded [`Status`](crate::Status) with its details. The SDK shortens a longer one.
pub const STATUS_BYTES_MAX: usize = 4 * 1024;
/// Items in one page of a scan.
pub const SCAN_ITEMS_MAX: usize = 10_000;
/// Bytes of one page of a scan, unless its only item is larger.
pub const SCAN_BYTES_MAX: usize = RESULT_BYTES_MAX;
/// Bytes of values that the host reads for one page, including those omitted by
/// [`Range::keys_only`](crate::Range::keys_only). The page ends there.
pub const SCAN_READ_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Ranges that a live stream waits for.
pub const WAIT_RANGES_MAX: usize = 65_536;
/// What a live stream [keeps](crate::Sender::keep) for its next call.
pub const KEPT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A log line. The host truncates a longer one.
pub const LOG_BYTES_MAX: usize = 4 * 1024;
/// Modules in a chain of calls, with the first one.
pub const CALL_DEPTH_MAX: usize = 4;
/// The body of a request to a target. A larger one is an error, not a trap.
pub const EFFECT_BODY_BYTES_MAX: usize = 1024 * 1024;
/// The encoded tag that comes back with its answer. Likewise.
pub const EFFECT_TAG_BYTES_MAX: usize = 16 * 1024;
/// The body of an answer. With a larger one, the outcome is unknown.
pub const ANSWER_BYTES_MAX: usize = 256 * 1024;

/// Limits that a module needs: `export!(.., limits = Limits::new().memory_bytes(64 << 20))`.
///
/// Each holds if it is above that of the cluster. Fuel in the module's `[[module]]` replaces both.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Limits {
    pub(crate) command_fuel: u64,
    pub(crate) query_fuel: u64,
    pub(crate) memory_bytes: u64,
    pub(crate) command_write_bytes: u64,
    pub(crate) response_bytes: u64,
    pub(crate) stack_bytes: u64,
}

impl Limits {
    /// The limits of the cluster.
    pub const fn new() -> Self {
        Self {
            command_fuel: 0,
            query_fuel: 0,
            memory_bytes: 0,
            command_write_bytes: 0,
            response_bytes: 0,
            stack_bytes: 0,
        }
    }

    /// Fuel of a command or a timer, up to 1 000 000 000.
    pub const fn command_fuel(self, command_fuel: u64) -> Self {
        Self { command_fuel, ..self }
    }

    /// Fuel of a query, up to 60 000 000 000.
    pub const fn query_fuel(self, query_fuel: u64) -> Self {
        Self { query_fuel, ..self }
    }

    /// Memory of each call, up to 256 MiB.
    pub const fn memory_bytes(self, memory_bytes: u64) -> Self {
        Self { memory_bytes, ..self }
    }

    /// Keys and values that a command writes, up to 1 GiB.
    pub const fn command_write_bytes(self, command_write_bytes: u64) -> Self {
        Self { command_write_bytes, ..self }
    }

    /// A message with [parts](crate::View::append), up to 1 GiB.
    pub const fn response_bytes(self, response_bytes: u64) -> Self {
        Self { response_bytes, ..self }
    }

    /// The frames of nested functions, as the host counts them: 512 KiB, and up to 8 MiB. The stack
    /// in the module's memory is another one, which the linker's `-zstack-size` sets.
    pub const fn stack_bytes(self, stack_bytes: u64) -> Self {
        Self { stack_bytes, ..self }
    }

    /// Field 9 once more, with the stack. Protobuf merges the two.
    #[doc(hidden)]
    pub const fn stack_section(self) -> [u8; 11] {
        let [a, b, c, d, e, f, g, h] = self.stack_bytes.to_le_bytes();
        [9 << 3 | 2, 9, 6 << 3 | 1, a, b, c, d, e, f, g, h]
    }

    /// How much of that a module needs.
    #[doc(hidden)]
    pub const fn stack_section_len(self) -> usize {
        if self.stack_bytes == 0 { 0 } else { self.stack_section().len() }
    }

    /// Field 9 of the custom section: a tag and a length, and five fields of the type `fixed64`.
    #[doc(hidden)]
    pub const fn section(self) -> [u8; 47] {
        let values = [
            self.command_fuel,
            self.query_fuel,
            self.memory_bytes,
            self.command_write_bytes,
            self.response_bytes,
        ];
        let (mut section, mut at) = ([0; 47], 0);
        (section[0], section[1]) = (9 << 3 | 2, 45);
        while at < values.len() {
            let (tag, rest) = section.split_at_mut(2 + 9 * at).1.split_at_mut(1);
            tag[0] = (at as u8 + 1) << 3 | 1;
            rest.split_at_mut(8).0.copy_from_slice(&values[at].to_le_bytes());
            at += 1;
        }
        section
    }
}
