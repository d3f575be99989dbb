//! This node's state, as far as it has applied the log.

use std::sync::Arc;
use std::time::Instant;

use balsa_engine::state_machine::{Reader, View};
use balsa_protocol::Opaque;
use balsa_protocol::admin;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::service::{Result, ServiceError};

/// What the apply thread announces, as in [`Applied`].
pub(super) struct Announced {
    pub(super) published: watch::Receiver<u64>,
    pub(super) next_alarm: watch::Receiver<u64>,
    pub(super) effects: watch::Receiver<u64>,
}

/// Reads the state, and waits for it to reach an index.
pub(crate) struct Applied {
    reader: Opaque<Reader>,
    /// The index as of which the state can be read.
    published: watch::Receiver<u64>,
    /// The log time of the next alarm; 0: none is set.
    next_alarm: watch::Receiver<u64>,
    /// How many rows have entered the outboxes.
    effects: watch::Receiver<u64>,
    /// The highest index of a command that this node has answered, and when.
    answered: Mutex<(u64, Instant)>,
}

impl Applied {
    pub(super) fn new(reader: Reader, announced: Announced) -> Arc<Self> {
        let Announced { published, next_alarm, effects } = announced;
        let answered = Mutex::new((0, Instant::now()));
        Arc::new(Self { reader: Opaque::new(reader), published, next_alarm, effects, answered })
    }

    pub(crate) fn reader(&self) -> &Reader {
        &self.reader
    }

    /// Follows [`Self::published`].
    pub(crate) fn indexes(&self) -> watch::Receiver<u64> {
        self.published.clone()
    }

    /// Changes when another alarm is the next one.
    pub(crate) fn alarms(&self) -> watch::Receiver<u64> {
        self.next_alarm.clone()
    }

    /// Changes when an outbox gets a row.
    pub(crate) fn effects(&self) -> watch::Receiver<u64> {
        self.effects.clone()
    }

    pub(crate) fn view(&self) -> Arc<View> {
        self.reader.view()
    }

    /// Whether the cluster has had a module.
    pub(crate) fn has_module(&self) -> bool {
        self.view().registry().rows().next().is_some()
    }

    pub(crate) fn published(&self) -> u64 {
        *self.published.borrow()
    }

    /// Notes that a client gets the outcome of the command at `index`.
    pub(crate) fn note_answered(&self, index: u64) {
        let mut answered = self.answered.lock();
        if index > answered.0 {
            *answered = (index, Instant::now());
        }
    }

    /// The highest such index, and when it was noted. It can be ahead of [`Self::published`].
    pub(crate) fn answered(&self) -> (u64, Instant) {
        *self.answered.lock()
    }

    /// Waits until the state as of `index` can be read here.
    pub(crate) async fn wait_published(&self, index: u64, deadline: Instant) -> Result<()> {
        let mut published = self.published.clone();
        match tokio::time::timeout_at(deadline.into(), published.wait_for(|at| *at >= index)).await
        {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(_)) => Err(ServiceError::ShuttingDown),
            Err(_) => Err(ServiceError::NotReady(format!(
                "it has applied the log up to {}, and {index} is needed",
                self.published()
            ))),
        }
    }

    /// About `count` recent digests of the state.
    pub(crate) fn recent_digests(&self, count: usize) -> Vec<admin::IndexDigest> {
        let digests = self.reader.recent_digests(count).into_iter();
        digests
            .map(|(index, digest)| admin::IndexDigest { index, digest: digest.0.to_vec().into() })
            .collect()
    }

    /// The apply version that the cluster uses, as far as this node has applied the log.
    pub(crate) fn apply_version(&self) -> u32 {
        self.view().progress().apply_version()
    }
}
