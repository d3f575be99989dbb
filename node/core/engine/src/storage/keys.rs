//! The schema of the state: every key there is, what its value is, and how it is encoded.
//!
//! A key starts with one byte that names its space; within a space, the order of the bytes is the
//! order that its scans need. Numbers are big-endian for that reason. A part of variable length
//! that is followed by another carries its length before it.
//!
//! Everything in the table is a function of the log: two replicas that applied the same entries
//! hold the same bytes, and `state_hash` covers all of them. What belongs to one node (identity,
//! vote, fence) is kept in files of its own, never here.
//!
//! `docs/internals/formats.md` lists each space with its key and value.

use balsa_protocol::command::EffectState;
use balsa_protocol::ids::ModuleHash;

/// A key of the state, taken apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Key<'a> {
    /// What changes with every batch, in one row.
    Progress,
    /// The last membership that was applied.
    Membership,
    /// The replicated limits.
    Limits,
    /// Who may do what.
    Policy,
    /// Log indexes that restores have skipped.
    Gaps,
    /// When no effects were sent.
    Pauses,
    /// A row of the module registry.
    Module(&'a str),
    /// A part of a module's code.
    Wasm {
        /// Of the whole.
        hash: ModuleHash,
        /// From 0.
        part: u32,
    },
    /// How much of a module's code has arrived, until it is activated.
    Upload(ModuleHash),
    /// Which version of a module is wanted.
    Decided(&'a str),
    /// An activation, refusal or end of a module.
    History {
        /// Its name.
        module: &'a str,
        /// Log index of the decision.
        index: u64,
    },
    /// How much the state of a module with a quota holds.
    Usage(&'a str),
    /// The alarm that a module has set.
    Alarm(&'a str),
    /// The last edits of a module's rows.
    Edits(&'a str),
    /// The collections that a module's migrations have left alone.
    Footprints(&'a str),
    /// A command remembered under a UUIDv7: its time comes first, so that what is too old is one
    /// range.
    TimedSession {
        /// The idempotency key's 16 bytes; the first six are milliseconds since 1970.
        id: [u8; 16],
        /// Name of the module that served it.
        module: &'a str,
        /// Full method path.
        method: &'a str,
    },
    /// A command remembered under any other idempotency key.
    OpaqueSession {
        /// Name of the module that served it.
        module: &'a str,
        /// Full method path.
        method: &'a str,
        /// The idempotency key as the client wrote it.
        key: &'a [u8],
    },
    /// When an opaque session was written: the order in which they are forgotten.
    OpaqueTime {
        /// Log time then.
        time_ms: u64,
        /// Log index then; an entry writes at most one.
        index: u64,
    },
    /// Commands that are remembered under UUIDv7s of about the same time.
    SessionPack {
        /// The earliest time that they can have.
        period_ms: u64,
        /// From 0.
        number: u32,
    },
    /// An opaque key whose command has succeeded, or what one caller's such keys take.
    Fingerprint([u8; 12]),
    /// UUIDv7 keys of about the same time, from apply version 15 on.
    KeyPack {
        /// The earliest time that they can have.
        period_ms: u64,
        /// From 0.
        number: u32,
        /// Empty, unless the row has only this key, or a part of a stream.
        id: &'a [u8],
    },
    /// Outcomes for retries, in the order of their commands.
    ResponsePack {
        /// When the first command ran, by the clock of keys.
        first_ms: u64,
        /// Counts all such packs.
        number: u64,
    },
    /// An idempotency key that is remembered only for the window.
    BriefKey([u8; 12]),
    /// The order in which those are forgotten.
    BriefEnd {
        /// When the window began.
        time_ms: u64,
        /// As in [`Key::BriefKey`].
        id: [u8; 12],
    },
    /// The next number of a sequence of commands, and its last replies.
    Sequence {
        /// A hash of its caller.
        owner: [u8; 16],
        /// As its client has chosen it.
        id: [u8; 16],
    },
    /// How many sequences a caller has.
    SequenceCount([u8; 16]),
    /// The order in which sequences are forgotten.
    SequenceEnd {
        /// Log time.
        until_ms: u64,
        /// As in [`Key::Sequence`].
        owner: [u8; 16],
        /// The same.
        id: [u8; 16],
    },
    /// The order in which sequences are evicted.
    SequenceRank {
        /// The sequence's owner, or all ones in the order of all owners.
        scope: [u8; 16],
        /// Whether a command of the sequence has run.
        has_run: bool,
        /// The log time of the sequence's last use.
        used_ms: u64,
        /// As in [`Key::Sequence`].
        owner: [u8; 16],
        /// As in [`Key::Sequence`].
        id: [u8; 16],
    },
    /// The counts of the effects of a target.
    Outbox(&'a str),
    /// One of them.
    Effect {
        /// Its name.
        target: &'a str,
        /// The queue.
        state: EffectState,
        /// The place in it.
        number: u64,
    },
    /// Finds a waiting effect that its module can withdraw.
    Withdrawable {
        /// Of its target, module and idempotency key.
        hash: [u8; 32],
        /// Its place in the queue.
        number: u64,
    },
    /// A timer that the cluster before a restore may have run, by a hash of the timer's row.
    RepeatedTimer([u8; 16]),
    /// A module's own data.
    State {
        /// Its name.
        module: &'a str,
        /// As the module named it.
        key: &'a [u8],
    },
}

/// A module's name is kept behind one length byte.
pub const MODULE_NAME_BYTES_MAX: usize = u8::MAX as usize;

mod space {
    pub(super) const PROGRESS: u8 = 0x01;
    pub(super) const MEMBERSHIP: u8 = 0x02;
    pub(super) const LIMITS: u8 = 0x03;
    pub(super) const POLICY: u8 = 0x04;
    pub(super) const GAPS: u8 = 0x05;
    pub(super) const PAUSES: u8 = 0x06;
    pub(super) const MODULE: u8 = 0x10;
    pub(super) const WASM: u8 = 0x11;
    pub(super) const UPLOAD: u8 = 0x12;
    pub(super) const DECIDED: u8 = 0x13;
    pub(super) const HISTORY: u8 = 0x14;
    pub(super) const USAGE: u8 = 0x15;
    pub(super) const ALARM: u8 = 0x16;
    pub(super) const EDITS: u8 = 0x17;
    pub(super) const FOOTPRINTS: u8 = 0x18;
    pub(super) const TIMED_SESSION: u8 = 0x20;
    pub(super) const OPAQUE_SESSION: u8 = 0x21;
    pub(super) const OPAQUE_TIME: u8 = 0x22;
    pub(super) const SESSION_PACK: u8 = 0x23;
    pub(super) const SEQUENCE: u8 = 0x24;
    pub(super) const SEQUENCE_COUNT: u8 = 0x25;
    pub(super) const SEQUENCE_END: u8 = 0x26;
    pub(super) const SEQUENCE_RANK: u8 = 0x27;
    pub(super) const FINGERPRINT: u8 = 0x28;
    pub(super) const KEY_PACK: u8 = 0x29;
    pub(super) const RESPONSE_PACK: u8 = 0x2a;
    pub(super) const BRIEF_KEY: u8 = 0x2b;
    pub(super) const BRIEF_END: u8 = 0x2c;
    pub(super) const OUTBOX: u8 = 0x30;
    pub(super) const EFFECT: u8 = 0x31;
    pub(super) const WITHDRAWABLE: u8 = 0x32;
    pub(super) const REPEATED_TIMER: u8 = 0x33;
    pub(super) const STATE: u8 = 0x40;
}

impl<'a> Key<'a> {
    /// The key's bytes.
    pub fn encode(&self) -> Vec<u8> {
        match *self {
            Self::Progress => vec![space::PROGRESS],
            Self::Membership => vec![space::MEMBERSHIP],
            Self::Limits => vec![space::LIMITS],
            Self::Policy => vec![space::POLICY],
            Self::Gaps => vec![space::GAPS],
            Self::Pauses => vec![space::PAUSES],
            Self::Module(name) => join(space::MODULE, &[name.as_bytes()]),
            Self::Wasm { hash, part } => join(space::WASM, &[&hash.0, &part.to_be_bytes()]),
            Self::Upload(hash) => join(space::UPLOAD, &[&hash.0]),
            Self::Decided(name) => join(space::DECIDED, &[name.as_bytes()]),
            Self::History { module, index } => {
                join(space::HISTORY, &[&[len_u8(module)], module.as_bytes(), &index.to_be_bytes()])
            }
            Self::Usage(name) => join(space::USAGE, &[name.as_bytes()]),
            Self::Alarm(name) => join(space::ALARM, &[name.as_bytes()]),
            Self::Edits(name) => join(space::EDITS, &[name.as_bytes()]),
            Self::Footprints(name) => join(space::FOOTPRINTS, &[name.as_bytes()]),
            Self::TimedSession { id, module, method } => join(
                space::TIMED_SESSION,
                &[&id, &[len_u8(module)], module.as_bytes(), method.as_bytes()],
            ),
            Self::OpaqueSession { module, method, key } => {
                let parts = [
                    &[len_u8(module)],
                    module.as_bytes(),
                    &len_u16(method),
                    method.as_bytes(),
                    key,
                ];
                join(space::OPAQUE_SESSION, &parts)
            }
            Self::OpaqueTime { time_ms, index } => {
                join(space::OPAQUE_TIME, &[&time_ms.to_be_bytes(), &index.to_be_bytes()])
            }
            Self::SessionPack { period_ms, number } => {
                join(space::SESSION_PACK, &[&period_ms.to_be_bytes(), &number.to_be_bytes()])
            }
            Self::Fingerprint(id) => join(space::FINGERPRINT, &[&id]),
            Self::KeyPack { period_ms, number, id } => {
                join(space::KEY_PACK, &[&period_ms.to_be_bytes(), &number.to_be_bytes(), id])
            }
            Self::ResponsePack { first_ms, number } => {
                join(space::RESPONSE_PACK, &[&first_ms.to_be_bytes(), &number.to_be_bytes()])
            }
            Self::BriefKey(id) => join(space::BRIEF_KEY, &[&id]),
            Self::BriefEnd { time_ms, id } => {
                join(space::BRIEF_END, &[&time_ms.to_be_bytes(), &id])
            }
            Self::RepeatedTimer(hash) => join(space::REPEATED_TIMER, &[&hash]),
            Self::Sequence { owner, id } => join(space::SEQUENCE, &[&owner, &id]),
            Self::SequenceCount(owner) => join(space::SEQUENCE_COUNT, &[&owner]),
            Self::SequenceEnd { until_ms, owner, id } => {
                join(space::SEQUENCE_END, &[&until_ms.to_be_bytes(), &owner, &id])
            }
            Self::SequenceRank { scope, has_run, used_ms, owner, id } => join(
                space::SEQUENCE_RANK,
                &[&scope, &[has_run.into()], &used_ms.to_be_bytes(), &owner, &id],
            ),
            Self::Outbox(target) => join(space::OUTBOX, &[target.as_bytes()]),
            Self::Effect { target, state, number } => join(
                space::EFFECT,
                &[&[len_u8(target)], target.as_bytes(), &[state as u8], &number.to_be_bytes()],
            ),
            Self::Withdrawable { hash, number } => {
                join(space::WITHDRAWABLE, &[&hash, &number.to_be_bytes()])
            }
            Self::State { module, key } => {
                join(space::STATE, &[&[len_u8(module)], module.as_bytes(), key])
            }
        }
    }

    /// The key with these bytes; `None` if no version of this schema wrote them.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (&first, rest) = bytes.split_first()?;
        match first {
            space::PROGRESS => rest.is_empty().then_some(Self::Progress),
            space::MEMBERSHIP => rest.is_empty().then_some(Self::Membership),
            space::LIMITS => rest.is_empty().then_some(Self::Limits),
            space::POLICY => rest.is_empty().then_some(Self::Policy),
            space::GAPS => rest.is_empty().then_some(Self::Gaps),
            space::PAUSES => rest.is_empty().then_some(Self::Pauses),
            space::MODULE => text(rest).map(Self::Module),
            space::WASM => {
                let (hash, part) = rest.split_first_chunk()?;
                Some(Self::Wasm {
                    hash: ModuleHash(*hash),
                    part: u32::from_be_bytes(part.try_into().ok()?),
                })
            }
            space::UPLOAD => Some(Self::Upload(ModuleHash(rest.try_into().ok()?))),
            space::DECIDED => text(rest).map(Self::Decided),
            space::HISTORY => {
                let (module, index) = split_u8(rest)?;
                Some(Self::History {
                    module: text(module)?,
                    index: u64::from_be_bytes(index.try_into().ok()?),
                })
            }
            space::USAGE => text(rest).map(Self::Usage),
            space::ALARM => text(rest).map(Self::Alarm),
            space::EDITS => text(rest).map(Self::Edits),
            space::FOOTPRINTS => text(rest).map(Self::Footprints),
            space::TIMED_SESSION => {
                let (id, rest) = rest.split_first_chunk()?;
                let (module, method) = split_u8(rest)?;
                Some(Self::TimedSession { id: *id, module: text(module)?, method: text(method)? })
            }
            space::OPAQUE_SESSION => {
                let (module, rest) = split_u8(rest)?;
                let (len, rest) = rest.split_first_chunk()?;
                let (method, key) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
                Some(Self::OpaqueSession { module: text(module)?, method: text(method)?, key })
            }
            space::OPAQUE_TIME => {
                let (time, index) = rest.split_first_chunk()?;
                let index = index.try_into().ok()?;
                Some(Self::OpaqueTime {
                    time_ms: u64::from_be_bytes(*time),
                    index: u64::from_be_bytes(index),
                })
            }
            space::SESSION_PACK => {
                let (period, number) = rest.split_first_chunk()?;
                let number = u32::from_be_bytes(number.try_into().ok()?);
                Some(Self::SessionPack { period_ms: u64::from_be_bytes(*period), number })
            }
            space::FINGERPRINT => rest.try_into().ok().map(Self::Fingerprint),
            space::KEY_PACK => {
                let (&period, rest) = rest.split_first_chunk()?;
                let (&number, id) = rest.split_first_chunk()?;
                let (period_ms, number) = (u64::from_be_bytes(period), u32::from_be_bytes(number));
                Some(Self::KeyPack { period_ms, number, id })
            }
            space::RESPONSE_PACK => {
                let (&first, number) = rest.split_first_chunk()?;
                let number = u64::from_be_bytes(number.try_into().ok()?);
                Some(Self::ResponsePack { first_ms: u64::from_be_bytes(first), number })
            }
            space::BRIEF_KEY => rest.try_into().ok().map(Self::BriefKey),
            space::BRIEF_END => {
                let (&time, id) = rest.split_first_chunk()?;
                Some(Self::BriefEnd { time_ms: u64::from_be_bytes(time), id: id.try_into().ok()? })
            }
            space::REPEATED_TIMER => rest.try_into().ok().map(Self::RepeatedTimer),
            space::SEQUENCE => {
                let (&owner, id) = rest.split_first_chunk()?;
                Some(Self::Sequence { owner, id: id.try_into().ok()? })
            }
            space::SEQUENCE_COUNT => rest.try_into().ok().map(Self::SequenceCount),
            space::SEQUENCE_END => {
                let (until, rest) = rest.split_first_chunk()?;
                let (&owner, id) = rest.split_first_chunk()?;
                let until_ms = u64::from_be_bytes(*until);
                Some(Self::SequenceEnd { until_ms, owner, id: id.try_into().ok()? })
            }
            space::SEQUENCE_RANK => {
                let (&scope, rest) = rest.split_first_chunk()?;
                let (&has_run, rest) = rest.split_first().filter(|(flag, _)| **flag <= 1)?;
                let (used, rest) = rest.split_first_chunk()?;
                let (&owner, id) = rest.split_first_chunk()?;
                Some(Self::SequenceRank {
                    scope,
                    has_run: has_run == 1,
                    used_ms: u64::from_be_bytes(*used),
                    owner,
                    id: id.try_into().ok()?,
                })
            }
            space::OUTBOX => text(rest).map(Self::Outbox),
            space::EFFECT => {
                let (target, rest) = split_u8(rest)?;
                let (&state, number) = rest.split_first()?;
                Some(Self::Effect {
                    target: text(target)?,
                    state: i32::from(state).try_into().ok()?,
                    number: u64::from_be_bytes(number.try_into().ok()?),
                })
            }
            space::WITHDRAWABLE => {
                let (&hash, number) = rest.split_first_chunk()?;
                Some(Self::Withdrawable {
                    hash,
                    number: u64::from_be_bytes(number.try_into().ok()?),
                })
            }
            space::STATE => {
                let (module, key) = split_u8(rest)?;
                Some(Self::State { module: text(module)?, key })
            }
            _ => None,
        }
    }
}

/// Where the small rows lie: all but code, idempotency keys, sequences, effects and modules' data.
pub(crate) fn bookkeeping() -> [(Vec<u8>, Vec<u8>); 3] {
    [
        (vec![space::PROGRESS], vec![space::WASM]),
        (vec![space::UPLOAD], vec![space::TIMED_SESSION]),
        outboxes(),
    ]
}

/// Where the registry's rows lie: start and end (not included).
pub fn modules() -> (Vec<u8>, Vec<u8>) {
    (vec![space::MODULE], vec![space::MODULE + 1])
}

/// Whether `key` comes after the rows of all modules, and after those of their code.
pub(crate) fn is_after_code(key: &[u8]) -> bool {
    key.first().is_some_and(|&first| first > space::MODULE.max(space::WASM))
}

/// Where uploads that are under way lie: start and end (not included).
pub fn uploads() -> (Vec<u8>, Vec<u8>) {
    (vec![space::UPLOAD], vec![space::UPLOAD + 1])
}

/// Where alarms lie: start and end (not included).
pub fn alarms() -> (Vec<u8>, Vec<u8>) {
    (vec![space::ALARM], vec![space::ALARM + 1])
}

/// The module whose alarm is stored under `key`. Cheaper than [`Key::decode`] for other keys.
pub fn alarm_of(key: &[u8]) -> Option<&str> {
    key.strip_prefix(&[space::ALARM]).and_then(text)
}

/// Where outboxes lie: start and end (not included).
pub fn outboxes() -> (Vec<u8>, Vec<u8>) {
    (vec![space::OUTBOX], vec![space::OUTBOX + 1])
}

/// Where all effects lie: start and end (not included).
pub fn effects() -> (Vec<u8>, Vec<u8>) {
    (vec![space::EFFECT], vec![space::EFFECT + 1])
}

/// Where the effects of one queue lie, from `number` on: start and end (not included).
pub fn effects_from(target: &str, state: EffectState, number: u64) -> (Vec<u8>, Vec<u8>) {
    [number, u64::MAX].map(|number| Key::Effect { target, state, number }.encode()).into()
}

/// The key of an outbox or an effect. Cheaper than [`Key::decode`] for other keys.
pub fn of_effects(key: &[u8]) -> Option<Key<'_>> {
    matches!(key, [space::OUTBOX | space::EFFECT, ..]).then(|| Key::decode(key))?
}

/// Where decisions about desired states lie: start and end (not included).
pub fn decided() -> (Vec<u8>, Vec<u8>) {
    (vec![space::DECIDED], vec![space::DECIDED + 1])
}

/// Where the history of `module`, or of all modules, lies: start and end (not included).
pub fn history(module: Option<&str>) -> (Vec<u8>, Vec<u8>) {
    let start = match module {
        None => vec![space::HISTORY],
        Some(module) => join(space::HISTORY, &[&[len_u8(module)], module.as_bytes()]),
    };
    let end = after_prefix(&start).expect("the space's own byte is below 0xff");
    (start, end)
}

/// What a module's own keys start with.
pub fn state_prefix(module: &str) -> Vec<u8> {
    Key::State { module, key: b"" }.encode()
}

/// Where the rows of the window's table lie: start and end (not included).
pub fn sessions() -> (Vec<u8>, Vec<u8>) {
    (vec![space::TIMED_SESSION], vec![space::SESSION_PACK + 1])
}

/// Where sessions under a UUIDv7 older than `time_ms` lie: start and end (not included).
pub fn timed_sessions_before(time_ms: u64) -> (Vec<u8>, Vec<u8>) {
    // A UUIDv7 has 48 bits of time: nothing it can say is later than that.
    let end = match time_ms < 1 << 48 {
        true => join(space::TIMED_SESSION, &[&time_ms.to_be_bytes()[2..]]),
        false => vec![space::TIMED_SESSION + 1],
    };
    (vec![space::TIMED_SESSION], end)
}

/// Where the times of opaque sessions written before `time_ms` lie: start and end (not included).
pub fn opaque_times_before(time_ms: u64) -> (Vec<u8>, Vec<u8>) {
    (vec![space::OPAQUE_TIME], join(space::OPAQUE_TIME, &[&time_ms.to_be_bytes()]))
}

/// Where the packs of periods that begin before `time_ms` lie: start and end (not included).
pub fn session_packs_before(time_ms: u64) -> (Vec<u8>, Vec<u8>) {
    (vec![space::SESSION_PACK], join(space::SESSION_PACK, &[&time_ms.to_be_bytes()]))
}

/// Where the fingerprints of opaque keys lie: start and end (not included).
pub fn fingerprints() -> (Vec<u8>, Vec<u8>) {
    (vec![space::FINGERPRINT], vec![space::FINGERPRINT + 1])
}

/// Where the fingerprints and the other kept keys and responses lie: start and end (not included).
pub fn kept_keys() -> (Vec<u8>, Vec<u8>) {
    (vec![space::FINGERPRINT], vec![space::BRIEF_END + 1])
}

/// Where the packs of UUIDv7 keys lie: start and end (not included).
pub fn key_packs() -> (Vec<u8>, Vec<u8>) {
    (vec![space::KEY_PACK], vec![space::KEY_PACK + 1])
}

/// Where the packs of responses lie that begin from `first_ms` on: start and end (not included).
pub fn response_packs_from(first_ms: u64) -> (Vec<u8>, Vec<u8>) {
    (Key::ResponsePack { first_ms, number: 0 }.encode(), vec![space::RESPONSE_PACK + 1])
}

/// Where the ends of brief keys before `time_ms` lie: start and end (not included).
pub fn brief_ends_before(time_ms: u64) -> (Vec<u8>, Vec<u8>) {
    (vec![space::BRIEF_END], join(space::BRIEF_END, &[&time_ms.to_be_bytes()]))
}

/// Where the ends of sequences before `time_ms` lie: start and end (not included).
pub fn sequence_ends_before(time_ms: u64) -> (Vec<u8>, Vec<u8>) {
    (vec![space::SEQUENCE_END], join(space::SEQUENCE_END, &[&time_ms.to_be_bytes()]))
}

/// Where the rows of all sequences lie: start and end (not included).
pub fn sequences() -> (Vec<u8>, Vec<u8>) {
    (vec![space::SEQUENCE], vec![space::SEQUENCE + 1])
}

/// Where the ranks of sequences lie that were last used before `time_ms`: start and end (not
/// included).
pub fn sequence_ranks_before(scope: [u8; 16], has_run: bool, time_ms: u64) -> (Vec<u8>, Vec<u8>) {
    let start = join(space::SEQUENCE_RANK, &[&scope, &[has_run.into()]]);
    let end = [&start[..], &time_ms.to_be_bytes()].concat();
    (start, end)
}

/// The smallest key above every key that starts with `prefix`; `None` if there is no such key.
pub fn after_prefix(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte != u8::MAX)?;
    let mut end = prefix[..=last].to_vec();
    end[last] += 1;
    Some(end)
}

fn join(space: u8, parts: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + parts.iter().map(|part| part.len()).sum::<usize>());
    key.push(space);
    parts.iter().for_each(|part| key.extend_from_slice(part));
    key
}

fn len_u8(name: &str) -> u8 {
    u8::try_from(name.len()).expect("activation refuses module names above MODULE_NAME_BYTES_MAX")
}

fn len_u16(method: &str) -> [u8; 2] {
    u16::try_from(method.len())
        .expect("a resolved method path is within METHOD_BYTES_MAX")
        .to_be_bytes()
}

fn split_u8(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (&len, rest) = bytes.split_first()?;
    rest.split_at_checked(len.into())
}

fn text(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn id(time_ms: u64, tail: [u8; 10]) -> [u8; 16] {
        let mut id = [0; 16];
        id[..6].copy_from_slice(&time_ms.to_be_bytes()[2..]);
        id[6..].copy_from_slice(&tail);
        id
    }

    proptest! {
        #[test]
        fn a_key_is_read_back(
            hash: [u8; 32], id: [u8; 16], module in ".{1,40}", method in ".{0,40}",
            key: Vec<u8>, time_ms: u64, index: u64,
        ) {
            let hash = ModuleHash(hash);
            for original in [
                Key::Progress,
                Key::Membership,
                Key::Limits,
                Key::Policy,
                Key::Gaps,
                Key::Pauses,
                Key::Outbox(&module),
                Key::Effect { target: &module, state: EffectState::Failed, number: index },
                Key::KeyPack { period_ms: index, number: 7, id: module.as_bytes() },
                Key::ResponsePack { first_ms: index, number: 7 },
                Key::BriefKey([7; 12]),
                Key::BriefEnd { time_ms: index, id: [7; 12] },
                Key::RepeatedTimer([7; 16]),
                Key::Withdrawable { hash: hash.0, number: index },
                Key::Module(&module),
                Key::Wasm { hash, part: index as u32 },
                Key::Upload(hash),
                Key::Decided(&module),
                Key::History { module: &module, index },
                Key::Usage(&module),
                Key::Alarm(&module),
                Key::Edits(&module),
                Key::Footprints(&module),
                Key::TimedSession { id, module: &module, method: &method },
                Key::OpaqueSession { module: &module, method: &method, key: &key },
                Key::OpaqueTime { time_ms, index },
                Key::Sequence { owner: id, id },
                Key::Fingerprint(*id.first_chunk().unwrap()),
                Key::SequenceCount(id),
                Key::SequenceEnd { until_ms: time_ms, owner: id, id },
                Key::SequenceRank { scope: id, has_run: true, used_ms: time_ms, owner: id, id },
                Key::State { module: &module, key: &key },
            ] {
                let bytes = original.encode();
                prop_assert_eq!(Key::decode(&bytes), Some(original));
            }
        }

        #[test]
        fn foreign_bytes_never_panic(bytes: Vec<u8>) {
            if let Some(key) = Key::decode(&bytes) {
                prop_assert_eq!(key.encode(), bytes);
            }
        }

        #[test]
        fn different_keys_have_different_bytes(
            a in ("[ab/]{1,3}", "[ab/]{0,3}", "[ab/]{0,3}"),
            b in ("[ab/]{1,3}", "[ab/]{0,3}", "[ab/]{0,3}"),
        ) {
            let encode = |(module, method, key): &(String, String, String)| {
                Key::OpaqueSession { module, method, key: key.as_bytes() }.encode()
            };
            prop_assert_eq!(a == b, encode(&a) == encode(&b));
        }

        #[test]
        fn keys_of_a_module_keep_their_order_in_a_range_of_their_own(
            a: Vec<u8>, b: Vec<u8>, other in "[a-z]{1,4}",
        ) {
            let of = |module, key| Key::State { module, key }.encode();
            prop_assert_eq!(of("kv", &a).cmp(&of("kv", &b)), a.cmp(&b));
            let (start, end) = (state_prefix("kv"), after_prefix(&state_prefix("kv")).unwrap());
            let inside = |key: Vec<u8>| start <= key && key < end;
            prop_assert!(inside(of("kv", &a)));
            prop_assert_eq!(inside(of(&other, &a)), other == "kv");
        }

        #[test]
        fn timed_sessions_are_in_order_of_time(
            at in 0u64..1 << 48, tail: [u8; 10], cut in 0u64..1 << 49,
        ) {
            let key = Key::TimedSession { id: id(at, tail), module: "kv", method: "/a/B" }.encode();
            let (start, end) = timed_sessions_before(cut);
            prop_assert_eq!(start <= key && key < end, at < cut);
        }

        #[test]
        fn opaque_times_are_in_order_of_time(time_ms: u64, index: u64, cut: u64) {
            let key = Key::OpaqueTime { time_ms, index }.encode();
            let (start, end) = opaque_times_before(cut);
            prop_assert_eq!(start <= key && key < end, time_ms < cut);
        }

        #[test]
        fn after_prefix_is_a_tight_bound(prefix: Vec<u8>, tail: Vec<u8>) {
            let longer = [prefix.clone(), tail].concat();
            match after_prefix(&prefix) {
                Some(end) => prop_assert!(longer < end && !end.starts_with(&prefix)),
                None => prop_assert!(prefix.iter().all(|byte| *byte == u8::MAX)),
            }
        }
    }
}
