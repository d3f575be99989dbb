//! openraft: its types, its storage, and the messages between nodes.
//!
//! Reading order: [`types`] (openraft's parameters), [`codec`] (protobuf), [`apply`] (committed
//! entries), [`network`] and [`peers`] (outgoing messages), [`plausible`] (validation of incoming
//! ones), [`read_index`] and [`acks`] (linearizable queries), [`bootstrap`] (new clusters),
//! [`exchange`] (state digests).

pub mod acks;
pub mod apply;
pub mod bootstrap;
pub mod codec;
pub mod exchange;
mod head_start;
pub(crate) mod invariants;
pub mod moves;
pub mod network;
pub mod patience;
pub mod peers;
pub mod plausible;
pub mod read_index;
pub mod snapshot;
#[cfg(test)]
mod tests;
pub mod types;

use balsa_engine::command::Executed;
use balsa_protocol::peer as pb;

use crate::error::{CUT_OFF, ServiceError};

/// openraft with our types.
pub type Raft = openraft::Raft<types::TypeConfig, apply::Applier>;

impl codec::ToPb<pb::Executed> for Executed {
    fn pb(&self) -> pb::Executed {
        let mut outcome = balsa_protocol::command::Outcome::from(&self.outcome);
        outcome.metadata.clone_from(&self.metadata);
        pb::Executed {
            index: self.index,
            outcome: prost::Message::encode_to_vec(&outcome).into(),
            replayed: self.replayed,
            trap_detail: self.trap_detail.clone().unwrap_or_default(),
        }
    }
}

impl From<&ServiceError> for pb::Failure {
    fn from(error: &ServiceError) -> Self {
        use pb::failure::Kind;
        let kind = match error {
            ServiceError::NotLeader { .. } | ServiceError::NoLeader => Kind::NotLeader,
            ServiceError::Overloaded(_) | ServiceError::RateExceeded { .. } => Kind::Overloaded,
            ServiceError::OutcomeUnknown | ServiceError::Deadline => Kind::OutcomeUnknown,
            ServiceError::OutOfOrder => Kind::OutOfOrder,
            ServiceError::Module(_) => Kind::Module,
            ServiceError::Member(_) => Kind::Member,
            ServiceError::Effect(_) => Kind::Effect,
            _ => Kind::NotReady,
        };
        let text = match error {
            ServiceError::NotReady(why) => why.clone(),
            ServiceError::CutOff => CUT_OFF.into(),
            error => error.to_string(),
        };
        let retry_ms = match error {
            ServiceError::RateExceeded { retry_ms, .. } => *retry_ms,
            _ => 0,
        };
        Self { kind: kind as i32, text, retry_ms, is_cut_off: *error == ServiceError::CutOff }
    }
}

impl From<pb::Failure> for ServiceError {
    fn from(failure: pb::Failure) -> Self {
        use pb::failure::Kind;
        match failure.kind() {
            Kind::NotLeader => Self::NotLeader { leader: None },
            Kind::NotReady if failure.is_cut_off => Self::CutOff,
            Kind::NotReady => Self::NotReady(failure.text),
            Kind::Overloaded if failure.retry_ms > 0 => {
                Self::RateExceeded { why: failure.text, retry_ms: failure.retry_ms }
            }
            Kind::Overloaded => Self::Overloaded("the leader has too many calls under way"),
            Kind::OutOfOrder => Self::OutOfOrder,
            Kind::Module => Self::Module(failure.text),
            Kind::Member => Self::Member(failure.text),
            Kind::Effect => Self::Effect(failure.text),
            Kind::Unspecified | Kind::OutcomeUnknown => Self::OutcomeUnknown,
        }
    }
}

#[cfg(test)]
mod failure_tests {
    use super::*;

    #[test]
    fn a_node_that_is_cut_off_is_known_by_its_flag() {
        for error in [ServiceError::CutOff, ServiceError::NotReady(CUT_OFF.into())] {
            assert_eq!(ServiceError::from(pb::Failure::from(&error)), error);
        }
    }
}
