//! All limits, with the reasons for their values.
//!
//! Limits that can change the result of a command are [`Replicated`]: they live in the log, not in
//! this binary. The constants here bound what enters the log at all, and are the same for every
//! release of one `APPLY_VERSION`.
//!
//! Those that bound memory add up to less than the 512 MiB of a pod in `k8s/base`; the sum is in
//! `docs/reference/limits.md`.

use crate::command;

/// A state key. Larger keys make page-sized B-tree nodes useless.
pub const KEY_BYTES_MAX: usize = 64 * 1024;
/// A state value.
pub const VALUE_BYTES_MAX: usize = 1024 * 1024;
/// A state key as a module stores it: what a client may send, and room for what the module puts
/// before it.
pub const STORED_KEY_BYTES_MAX: usize = KEY_BYTES_MAX + 64;
/// A state value as a module stores it: what a client may send, and room for a version or an index.
pub const STORED_VALUE_BYTES_MAX: usize = VALUE_BYTES_MAX + 64;
/// A client's request message: one value and its key, or a transaction. Only the node that
/// receives it checks this, so releases with a lower limit replicate and apply it too.
pub const REQUEST_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Names and values of the metadata that a module gets with a request, and of those that it gives a
/// response. gRPC clients accept 8 KiB of headers.
pub const METADATA_BYTES_MAX: usize = 4 * 1024;
/// An encoded response: gRPC clients refuse messages above 4 MiB unless told otherwise, and framing
/// needs some of it.
pub const RESULT_BYTES_MAX: usize = 4 * 1024 * 1024 - 64 * 1024;
/// What a module can declare as the limit of a message that it makes in parts.
pub const RESPONSE_BYTES_MAX: usize = 1024 * 1024 * 1024;
/// The same for a command. Its reply is kept for retries, in a row that must fit into a frame of a
/// snapshot.
pub const COMMAND_RESPONSE_BYTES_MAX: usize = 15 * 1024 * 1024;
/// The settings of a module. Nodes exchange them each second.
pub const CONFIG_BYTES_MAX: usize = 16 * 1024;
/// A request as JSON or in base64: the largest value, also if JSON escapes all that is not ASCII.
pub const REQUEST_TEXT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// A response as JSON, which can take several times as much as in protobuf.
pub const JSON_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Objects in a request or a response as JSON, or other values that cost as much to convert. Each
/// takes about 800 bytes meanwhile.
pub const JSON_OBJECTS_MAX: usize = 200_000;
/// The output of a call that ends in a guest's status: headers carry it, and HTTP/2 peers cap
/// headers at 8–16 KiB.
pub const STATUS_BYTES_MAX: usize = 4 * 1024;
/// Items of one page of a scan.
pub const SCAN_ITEMS_MAX: usize = 10_000;
/// Bytes of one page of a scan: what fits a result.
pub const SCAN_BYTES_MAX: usize = RESULT_BYTES_MAX;
/// Bytes of values that one page of a scan reads, also where it leaves them out: some ten
/// milliseconds.
pub const SCAN_READ_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes of a module's rows after which a page for an operator ends; the last row may exceed it.
pub const PAGE_BYTES_MAX: usize = 1024 * 1024;
/// An encoded edit of rows: the largest row with its old value, or many smaller ones.
pub const EDIT_BYTES_MAX: usize = STORED_KEY_BYTES_MAX + 2 * STORED_VALUE_BYTES_MAX + 64;
/// The id of an import: a hash.
pub const IMPORT_ID_BYTES_MAX: usize = 32;
/// Imports that are remembered for each module, and as many other edits. They share one row.
pub const RECENT_EDITS_MAX: usize = 256;
/// An idempotency key, as a client sends it. The keys of commands in a stream can be longer.
pub const IDEMPOTENCY_KEY_BYTES_MAX: usize = 128;
/// How far a UUIDv7 may be in the future, for clients with wrong clocks.
pub const KEY_AHEAD_MAX_MS: u64 = 600_000;
/// For how long a retry gets the first response by default, as at payment services.
pub const IDEMPOTENCY_KEEP_MS: u64 = 24 * 60 * 60 * 1000;
/// A full gRPC method path.
pub const METHOD_BYTES_MAX: usize = 512;
/// A larger reply counts against the room for large replies.
pub const SMALL_REPLY_BYTES: usize = 4 * 1024;
/// A module's uncompressed wasm.
pub const MODULE_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Part of a module in one log entry: small enough that the commands behind it do not wait for
/// long.
pub const MODULE_PART_BYTES_MAX: usize = 128 * 1024;
/// Bytes of modules that were uploaded and not activated yet; the next upload waits for them to
/// expire.
pub const UPLOADS_BYTES_MAX: u64 = 2 * MODULE_BYTES_MAX as u64;
/// Uploads at once. Each entry of the log checks whether they have expired.
pub const UPLOADS_MAX: usize = 64;
/// How long an upload may pause before it is deleted, milliseconds of log time.
pub const UPLOAD_EXPIRES_MS: u64 = 600_000;
/// Rows of the history that are kept for each module.
pub const HISTORY_ROWS_MAX: usize = 64;
/// Rows of the history that are kept for all modules, with invented names.
pub const HISTORY_ROWS_ALL_MAX: usize = 1_024;
/// Rows that one `Drop` deletes: some milliseconds.
pub const DROP_ROWS_MAX: usize = 10_000;
/// Bytes of keys and values after which a `Drop` takes no more rows: they are read on the way.
pub const DROP_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Modules that operators push through one node at once; each is in its memory, compressed and not,
/// until it is decided.
pub const PUSHES_MAX: usize = 4;
/// The operator's name in the history of a pushed module.
pub const PUSHED_BY_BYTES_MAX: usize = 256;
/// The accepted objections and the excluded nodes of one push, which the log keeps.
pub const OPTIONS_BYTES_MAX: usize = 64 * 1024;
/// The reason in the history why a module was refused.
pub const REASON_BYTES_MAX: usize = 4 * 1024;

/// The body of a target's answer. The outcome of an effect with a larger one is unknown.
pub const ANSWER_BYTES_MAX: usize = 256 * 1024;
/// Answers in one log entry, and effects that one entry retries or drops.
pub const ANSWERS_MAX: usize = 256;
/// Bytes after which such an entry takes no further one.
pub const ANSWERS_BYTES_MAX: usize = 1024 * 1024;
/// Rows of the effects of one target that wait, are held or have failed.
pub const OUTBOX_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// Effects of one target that stay listed after their handlers got "unknown".
pub const UNKNOWN_EFFECTS_MAX: u64 = 10_000;

/// Linear memory that is set aside (as address space) for one call: what `limits.memory_bytes` can
/// be raised to.
pub const MEMORY_BYTES_MAX: u64 = 256 * 1024 * 1024;

/// Commands proposed and not yet applied, per node; the next one is RESOURCE_EXHAUSTED. Well below
/// the capacity of openraft's channel to the state machine, so that the Raft core never waits for a
/// slow apply.
pub const PENDING_COMMANDS_MAX: usize = 16 * 1024;
/// Bytes of commands proposed and not yet applied, per node.
pub const PENDING_BYTES_MAX: usize = 32 * 1024 * 1024;
/// Bytes of log entries that wait for the disk of a node. Further entries wait.
pub const UNSYNCED_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Commands of one stream that are proposed and not yet applied. More wait in the stream.
pub const STREAMED_COMMANDS_MAX: usize = 512;
/// Bytes of commands of all streams that are proposed and not yet applied, per node. At this limit,
/// streams wait. Other commands are not counted.
pub const STREAMED_BYTES_MAX: usize = 2 * 1024 * 1024;
/// A smaller command of a stream counts as this many bytes.
pub const STREAMED_COMMAND_BYTES: usize = 512;
/// Entries of the log that are kept in memory, for apply and for followers.
pub const LOG_CACHE_BYTES: usize = 32 * 1024 * 1024;
/// Memory for the state, unless the configuration says otherwise: changes that are not on disk yet,
/// and the database's cache. The system's page cache is behind it.
pub const STATE_CACHE_BYTES: u64 = 64 * 1024 * 1024;
/// The smallest reserve on a disk, whatever `storage.reserve_bytes` says. It holds a short log, and
/// what one command may write by default.
pub const RESERVE_BYTES_MIN: u64 = 64 * 1024 * 1024;
/// Queries waiting for a thread, per node.
pub const PENDING_QUERIES_MAX: usize = 16 * 1024;
/// Replies of linearizable queries that wait for their read index, per node. A query whose reply
/// does not fit runs again.
pub const UNCONFIRMED_REPLY_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Queries that answer with a stream and run at once, per node. Each has a thread, which waits when
/// its client is slow.
pub const STREAMS_MAX: u32 = 8;
/// Messages of a stream that wait for their client, bytes; a single message may be larger.
pub const STREAM_BYTES_MAX: usize = 1024 * 1024;
/// Memory of live streams that wait, per node: their requests, what their modules keep, and
/// unread messages of their first calls. Later results have half as much again.
pub const LIVE_BYTES_MAX: usize = 64 * 1024 * 1024;
/// Each of them counts at least this much, so there are at most 16 384.
pub const LIVE_STREAM_BYTES: usize = 4 * 1024;
/// Threads that call the queries of live streams again, each with an instance of a module. A node
/// with more threads for queries has as many.
pub const LIVE_THREADS_MIN: u32 = 2;
/// Results of live queries that a node keeps for other callers, bytes.
pub const SHARED_RUNS_BYTES_MAX: usize = 16 * 1024 * 1024;
/// Parts of responses that a node keeps compressed for other callers, bytes before compression.
pub const COMPRESSED_BYTES_MAX: usize = 8 * 1024 * 1024;
/// Live queries of one stream.
pub const LIVE_QUERIES_MAX: usize = 256;
/// Ranges of keys that a stream waits for.
pub const WAIT_RANGES_MAX: usize = 65_536;
/// Bytes of the bounds of these ranges.
pub const WAIT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// What a module keeps of a stream between two calls.
pub const KEPT_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Changed keys that are remembered for streams that are about to wait, bytes.
pub const CHANGES_BYTES_MAX: usize = 1024 * 1024;
/// Bytes of calls at one time, over all connections to the clients' port: requests until they are
/// answered, and replies until they are written to the socket.
pub const CALLS_BYTES_MAX: usize = 40 * 1024 * 1024;
/// The memory for clients that [`CALLS_BYTES_MAX`], [`LIVE_BYTES_MAX`], [`SERVICE_CALLS_MAX`] and
/// [`CONNECTIONS_MAX`] are for. They grow with `node.client_memory_bytes`.
pub const CLIENT_MEMORY_BYTES: usize = 128 * 1024 * 1024;
/// The same at the port for peers; a reply there may be a whole module.
pub const PEER_CALLS_BYTES_MAX: usize = 2 * 64 * 1024 * 1024;
/// What a call takes beside its headers and messages: its task, and its stream in HTTP/2.
pub const CALL_BYTES: usize = 4 * 1024;
/// Calls of the node's own services (health, reflection, administration) at one time, watches among
/// them.
pub const SERVICE_CALLS_MAX: usize = 1024;
/// A message to the node's own services: names and numbers.
pub const SERVICE_REQUEST_BYTES_MAX: usize = 64 * 1024;

/// Clients' connections at one time, if the process may open twice as many files. An idle one takes
/// about 30 KiB.
pub const CONNECTIONS_MAX: usize = 6144;
/// What the socket of a client takes and has not sent, bytes. It would grow old there.
pub const UNSENT_BYTES_MAX: u16 = 16 * 1024;
/// Connections to the HTTP port: probes and one or two scrapers.
pub const PROBE_CONNECTIONS_MAX: usize = 256;
/// Connections to the port for peers: a few from each node, and operators.
pub const PEER_CONNECTIONS_MAX: usize = 256;
/// Connections to the operators' socket.
pub const OPERATOR_CONNECTIONS_MAX: usize = 64;
/// Calls at one time on a connection; the next ones wait at the client.
pub const CONNECTION_CALLS_MAX: u32 = 1024;
/// How long a call waits for the end of its module's migration.
pub const MIGRATION_WAIT_MS: u64 = 5000;
/// The part of [`CALLS_BYTES_MAX`] that such calls may hold, so that other modules keep serving.
pub const MIGRATION_WAIT_BYTES_MAX: usize = CALLS_BYTES_MAX / 5;
/// Such calls of one client address. Its connection keeps room for the calls of other modules.
pub const MIGRATION_WAIT_CALLS_MAX: usize = CONNECTION_CALLS_MAX as usize / 2;
/// Calls that were cancelled before the node looked at them; above it HTTP/2 ends the connection,
/// with all calls on it. A proxy may cancel all calls of its clients, several times in one round
/// trip.
pub const CANCELLED_CALLS_MAX: usize = 4 * CONNECTION_CALLS_MAX as usize;
/// Calls that HTTP/2 itself refuses in the life of a connection, such as those with a malformed
/// `:authority`; above it the same.
pub const REFUSED_CALLS_MAX: usize = 8 * CONNECTION_CALLS_MAX as usize;

/// The HTTP/2 window of a connection that Balsa opens to a node. `h2` closes a connection that has
/// more than one small unread frame for each 512 bytes of this window, and tonic has no other way
/// to raise that limit. The window of each call still bounds the responses that wait in memory.
pub const RESPONSES_WINDOW_BYTES: u32 = 1 << 30;
/// All headers of one request. Proxies pass on up to 60 KiB; HTTP/2 refuses the call above this
/// limit, and ends the connection above four times as much.
pub const HEADERS_BYTES_MAX: u32 = 64 * 1024;

/// `grpc-retry-pushback-ms` of an overloaded node.
pub const PUSHBACK_MS: u64 = 100;

macro_rules! replicated {
    ($($(#[$doc:meta])* $limit:ident: $default:expr,)*) => {
        /// Limits that are part of the replicated state; see `command.proto`.
        #[derive(Debug, Clone, Copy, PartialEq, Eq)]
        pub struct Replicated {
            $($(#[$doc])* pub $limit: u64,)*
        }

        impl Default for Replicated {
            fn default() -> Self {
                Self { $($limit: $default,)* }
            }
        }

        impl From<command::Limits> for Replicated {
            fn from(limits: command::Limits) -> Self {
                let or = |value, default| if value == 0 { default } else { value };
                Self { $($limit: or(limits.$limit, $default),)* }
            }
        }

        impl From<Replicated> for command::Limits {
            fn from(limits: Replicated) -> Self {
                let mut limits = Self { $($limit: limits.$limit,)* };
                // These came later: zero keeps the row, and with it the state's hash, the same.
                if limits.command_write_bytes == Replicated::default().command_write_bytes {
                    limits.command_write_bytes = 0;
                }
                if limits.opaque_keys_bytes == Replicated::default().opaque_keys_bytes {
                    limits.opaque_keys_bytes = 0;
                }
                limits
            }
        }
    };
}

replicated! {
    /// Fuel of one command. The default lasts a small part of the election timeout.
    command_fuel: 50_000_000,
    /// Fuel of one query.
    query_fuel: 200_000_000,
    /// Linear memory of one call, bytes.
    memory_bytes: 16 * 1024 * 1024,
    /// For how long errors are replayed, and no key or response is evicted.
    idempotency_window_ms: 120_000,
    /// So many small replies always fit into the window.
    idempotency_keys: 1_000_000,
    /// The room for replies above [`SMALL_REPLY_BYTES`] in the window. The default can grow.
    idempotency_bytes: 512 * 1024 * 1024,
    /// For how long a retry gets the first response. 0: [`IDEMPOTENCY_KEEP_MS`].
    idempotency_keep_ms: 0,
    /// The room for opaque keys: an eighth of the volume of `k8s/base`. The default can grow.
    opaque_keys_bytes: 1024 * 1024 * 1024,
    /// Fuel of one `balsa_init` or `balsa_migrate`: it stalls all commands while it runs.
    migrate_fuel: 2_000_000_000,
    /// Rows that it may write. They are held in memory until it ends, on the smallest node too.
    migrate_writes: 100_000,
    /// Bytes of keys and values that it may write.
    migrate_bytes: 64 * 1024 * 1024,
    /// Bytes of keys and values that one command may write. They are held in memory until it ends.
    command_write_bytes: 16 * 1024 * 1024,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_budgets_of_a_node_fit_the_memory_of_a_pod() {
        let Replicated { memory_bytes, command_write_bytes, .. } = Replicated::default();
        // One command, the default number of query threads, and the streams.
        let instances = (1 + 2 + u64::from(STREAMS_MAX)) * memory_bytes;
        // Of the last command before a checkpoint began, and of the one after it.
        let writes = 2 * command_write_bytes;
        // Entries under way, their records, and clients' requests and replies.
        let calls = (2 * (PENDING_BYTES_MAX + STREAMED_BYTES_MAX) + CALLS_BYTES_MAX) as u64;
        // Further ones need the memory of streams that do not run.
        let connections = 1024 * (30 << 10);
        let sum =
            STATE_CACHE_BYTES + LOG_CACHE_BYTES as u64 + instances + writes + calls + connections;
        let (program, peers) = (50 << 20, 20 << 20);
        assert!(sum + program + peers <= 512 << 20, "{} MiB", sum >> 20);
    }
}
