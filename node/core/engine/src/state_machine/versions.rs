//! The rules for replaying entries of older apply versions.
//!
//! A stored entry keeps its outcome, writes, fuel and digest in all later releases. Logs and
//! archives hold entries of every version, so the state machine asks whether the version in use
//! [has](super::Progress::has) a [`Feature`] before it uses that feature. Nothing outside the state
//! machine needs to ask, because nodes write no entry below
//! [`OLDEST_APPLY_VERSION`](crate::command::OLDEST_APPLY_VERSION).

use balsa_protocol::command::{self as pb, command::Kind};
use bytes::Bytes;
use prost::Message;

use super::SequenceKey;
use crate::command::KEPT_KEYS_VERSION;
use crate::policy::has_scopes;

/// The version of a state that has not stored one.
pub(super) const BASE_VERSION: u32 = 3;

/// Behaviour that entries of older versions lack.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Feature {
    /// Commands and alarms get a [`Situation`](crate::wasm::Situation).
    Situation,
    /// An activation keeps the code that it replaces.
    Rollback,
    /// A module is told its alarm, runs many tasks with it, and can make a call wait for an index.
    Tasks,
    /// Idempotency keys share rows, and are limited in bytes by default.
    Packs,
    /// A module gets the limits that it declares.
    OwnLimits,
    /// No client can have the name of a module.
    ReservedCallers,
    /// An effect that is given up keeps its tag, and the target's explanation.
    Excerpts,
    /// A UUIDv7 key in quotes is rejected after its window.
    QuotedKeys,
    /// A module gets the stack that it declares.
    OwnStack,
    /// Timers have seeds for the idempotency keys of their effects.
    Seeds,
    /// An activation tries the first steps of its migration, and small steps share an entry.
    Steps,
    /// The position of an import records the module's migrations.
    Positions,
    /// New modules count equal effects, and an effect that a restore may repeat is marked.
    Repeats,
    /// An operator can correct the row at which a migration has stopped.
    Corrections,
    /// An idempotency key can belong to a sequence.
    Sequences,
    /// A sequence can be evicted, and remembers a success whose response is too large to keep.
    Eviction,
    /// The state records which collections each migration has left alone.
    Footprints,
    /// An effect that a restore repeats says whether it has a stable key.
    StableKeys,
    /// A migration of each row can convert many rows in one call of its module.
    Batches,
    /// A file that was rejected stays so when another version is pushed.
    LastingRejections,
    /// A retry does not run again after the window, or after a restore.
    LateRetries,
    /// The state records the last pause of effects.
    LastPause,
    /// An activation begins no work on the indexes and copies that its review has compared.
    KeptWork,
    /// The idempotency keys of clients belong to their callers, and are kept for a day.
    KeptKeys,
    /// An effect's key comes from its name and its cause, and a repeat without a name is held.
    NamedEffects,
}

impl Feature {
    /// The first apply version with this feature.
    pub(super) const fn since(self) -> u32 {
        match self {
            Self::Situation | Self::Rollback | Self::Tasks => 4,
            Self::Packs | Self::OwnLimits => 5,
            Self::ReservedCallers => 6,
            Self::Excerpts | Self::QuotedKeys => 9,
            Self::OwnStack => 10,
            Self::Seeds | Self::Steps => 11,
            Self::Positions | Self::Repeats | Self::Corrections | Self::Sequences => 12,
            Self::Eviction | Self::Footprints | Self::StableKeys | Self::Batches => 13,
            Self::LastingRejections | Self::LateRetries | Self::LastPause => 14,
            Self::KeptWork => 15,
            Self::KeptKeys | Self::NamedEffects => KEPT_KEYS_VERSION,
        }
    }
}

/// The last version whose skipped entries get their [`first_version`].
const LAST_DERIVED_VERSION: u32 = 13;

/// The command that takes the place of `skipped`, after `balsa skip-entry`.
///
/// A node stores only the operator's decision, and builds this command whenever it reads the
/// entry. The command enters the digest, so every release must build the same bytes.
pub fn skip_command(skipped: Bytes) -> pb::Command {
    let version = pb::Command::decode(skipped.clone()).map_or(0, |command| command.apply_version);
    let kind = Kind::Skip(pb::Skip { command: skipped });
    let apply_version =
        if version <= LAST_DERIVED_VERSION { first_version(&kind) } else { LAST_DERIVED_VERSION };
    pb::Command { apply_version, kind: Some(kind), ..pb::Command::default() }
}

/// The first version in which `kind` had its meaning. Never change this function: its result is in
/// the digests of skipped entries.
pub(crate) fn first_version(kind: &Kind) -> u32 {
    match kind {
        Kind::SetPolicy(pb::SetPolicy { policy: Some(policy) })
            if policy.rules.iter().any(has_scopes) =>
        {
            9
        }
        Kind::Answers(all) if all.answers.iter().any(|answer| answer.is_in_doubt) => 12,
        Kind::Activate(activate) if activate.trial.is_some() => activate.apply_version.max(13),
        Kind::Activate(activate) if activate.pause_ms != 0 => activate.apply_version.max(13),
        Kind::Activate(activate) if !activate.unchanged_indexes.is_empty() => {
            activate.apply_version.max(13)
        }
        Kind::Refuse(refuse) if refuse.trial.is_some() => 13,
        Kind::Activate(activate) if !activate.changed_indexes.is_empty() => {
            activate.apply_version.max(12)
        }
        Kind::Call(call) | Kind::BoundedCall(call) if SequenceKey::parse(&call.key).is_some() => 12,
        Kind::Refuse(refuse) if refuse.by_rehearsal => 13,
        Kind::EditRows(_) => 11,
        Kind::Call(call) | Kind::BoundedCall(call)
            if call.turn.as_ref().is_some_and(|turn| turn.stream != 0) =>
        {
            11
        }
        Kind::Intent(_) => 9,
        Kind::SetPolicy(pb::SetPolicy { policy: Some(policy) })
            if policy.targets.iter().any(|target| target.at_most_once) =>
        {
            9
        }
        Kind::Call(call) | Kind::BoundedCall(call) if call.received_ms != 0 => 7,
        Kind::Answers(all) if all.answers.iter().any(|answer| answer.is_certain) => 9,
        Kind::Answers(_) | Kind::ChangeEffects(_) | Kind::PauseEffects(_) => 6,
        Kind::SetPolicy(pb::SetPolicy { policy: Some(policy) }) if !policy.targets.is_empty() => 6,
        Kind::Call(call) | Kind::BoundedCall(call) if !call.traceparent.is_empty() => 6,
        Kind::SetPolicy(pb::SetPolicy { policy: Some(policy) })
            if policy.rules.iter().any(|rule| rule.people.is_some()) =>
        {
            4
        }
        Kind::SetLimits(set) if set.has_fixed_keys => 5,
        Kind::SetPolicy(_) | Kind::Alarm(_) => 2,
        Kind::Activate(activate) if activate.checked.iter().any(|check| !check.rows.is_empty()) => {
            activate.apply_version.max(11)
        }
        Kind::Activate(activate) if activate.checked.is_some() => activate.apply_version.max(8),
        Kind::Activate(activate) if !activate.config.is_empty() => activate.apply_version.max(5),
        Kind::Activate(activate) => activate.apply_version.max(1),
        Kind::UseVersion(new) => new.apply_version,
        Kind::Call(call) | Kind::BoundedCall(call) if call.turn.is_some() => 4,
        Kind::Call(call) | Kind::BoundedCall(call) if !call.claims.is_empty() => 4,
        Kind::Call(call) | Kind::BoundedCall(call)
            if !(call.metadata.is_empty() && call.canonical_hash.is_empty()) =>
        {
            4
        }
        Kind::Call(call) | Kind::BoundedCall(call) if !call.caller.is_empty() => 2,
        Kind::Skip(skip) => match pb::Command::decode(skip.command.clone()) {
            Ok(pb::Command { kind: Some(skipped), .. }) => first_version(&skipped),
            _ => 1,
        },
        _ => 1,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_skipped_entry_of_a_new_version_is_not_replaced_by_an_old_one() {
        let skip = |apply_version| {
            let kind = Some(Kind::Alarm(pb::Alarm::default()));
            let skipped = pb::Command { apply_version, kind, ..pb::Command::default() };
            skip_command(skipped.encode_to_vec().into()).apply_version
        };
        assert_eq!([2, 13, 14, 99].map(skip), [2, 2, 13, 13]);
    }

    #[test]
    fn the_first_version_of_each_kind_never_changes() {
        let call =
            |caller: &str| Kind::Call(pb::Call { caller: caller.into(), ..pb::Call::default() });
        let skip = |kind| {
            let skipped = pb::Command { kind: Some(kind), ..pb::Command::default() };
            Kind::Skip(pb::Skip { command: skipped.encode_to_vec().into() })
        };
        let activate = |apply_version| {
            Kind::Activate(pb::Activate { apply_version, ..pb::Activate::default() })
        };
        let in_turn = pb::Call { turn: Some(pb::Turn::default()), ..pb::Call::default() };
        let with_claims = pb::Call { claims: "iss\ta".into(), ..pb::Call::default() };
        let of_people = pb::Rule { people: Some(pb::People::default()), ..pb::Rule::default() };
        let policy = Some(pb::Policy { rules: vec![of_people], ..pb::Policy::default() });
        for (kind, version) in [
            (Kind::Call(with_claims), 4),
            (Kind::Call(pb::Call { metadata: "a\tb".into(), ..pb::Call::default() }), 4),
            (Kind::Call(pb::Call { canonical_hash: "a".into(), ..pb::Call::default() }), 4),
            (Kind::SetPolicy(pb::SetPolicy { policy }), 4),
            (Kind::Call(pb::Call { traceparent: "a".into(), ..pb::Call::default() }), 6),
            (Kind::Call(pb::Call { received_ms: 1, ..pb::Call::default() }), 7),
            (skip(Kind::Answers(pb::Answers::default())), 6),
            (Kind::EditRows(pb::EditRows::default()), 11),
            (Kind::Refuse(pb::Refuse::default()), 1),
            (Kind::Refuse(pb::Refuse { by_rehearsal: true, ..pb::Refuse::default() }), 13),
            (Kind::Refuse(pb::Refuse { trial: Some(<_>::default()), ..<_>::default() }), 13),
            (Kind::Activate(pb::Activate { pause_ms: 1, ..<_>::default() }), 13),
            (
                Kind::Activate(pb::Activate {
                    unchanged_indexes: vec!["by".into()],
                    ..<_>::default()
                }),
                13,
            ),
            (Kind::Activate(pb::Activate { trial: Some(<_>::default()), ..<_>::default() }), 13),
            (Kind::Tick(pb::Tick {}), 1),
            (activate(0), 1),
            (activate(3), 3),
            (Kind::Activate(pb::Activate { config: "a\tb".into(), ..Default::default() }), 5),
            (call(""), 1),
            (call("cert:alice"), 2),
            (skip(call("")), 1),
            (skip(call("cert:alice")), 2),
            (Kind::SetPolicy(pb::SetPolicy::default()), 2),
            (Kind::Alarm(pb::Alarm::default()), 2),
            (skip(Kind::Alarm(pb::Alarm::default())), 2),
            (Kind::BoundedCall(in_turn.clone()), 4),
            (skip(Kind::Call(in_turn)), 4),
            (Kind::UseVersion(pb::UseVersion { apply_version: 5 }), 5),
        ] {
            assert_eq!(first_version(&kind), version, "{kind:?}");
        }
    }
}
