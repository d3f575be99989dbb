//! Who uses an open cluster in a way that a closed one denies. `balsa close` shows them.
//!
//! A connection is judged by its first call with a token, and by its first one without: that of a
//! proxy has both.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use balsa_engine::policy::{INSIDER, Policy};
use balsa_protocol::command as pb;
use http::HeaderMap;
use http::header::AUTHORIZATION;
use parking_lot::Mutex;

use super::access::Access;
use super::credential::Credential;
use crate::transport::Usage;

/// Nodes exchange their lists every second. The outsider that has connected longest ago is dropped.
const OUTSIDERS_MAX: usize = 64;

/// The outsiders at one node, one sentence each. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Outsiders(Arc<Mutex<VecDeque<String>>>);

impl Outsiders {
    /// In alphabetical order.
    pub(crate) fn list(&self) -> Vec<String> {
        let mut all = Vec::from(self.0.lock().clone());
        all.sort();
        all
    }

    fn note(&self, usage: &Usage, what: &str) {
        let Some(from) = usage.from else { return };
        let sentence = format!("{from} {what}");
        let mut known = self.0.lock();
        known.retain(|other| *other != sentence);
        known.push_front(sentence);
        known.truncate(OUTSIDERS_MAX);
    }
}

impl Access {
    /// Notes a client of modules that would lose access.
    pub(crate) fn survey_client(&self, headers: &HeaderMap, usage: &Usage, policy: &Policy) {
        let is_surveyed = &usage.link.is_surveyed[usize::from(headers.contains_key(AUTHORIZATION))];
        if policy.is_closed() || is_surveyed.load(Ordering::Relaxed) {
            return;
        }
        is_surveyed.store(true, Ordering::Relaxed);

        let closed = Policy::from(pb::Policy { closed: true, ..policy.pb().clone() });
        let what = match self.identify(headers, usage, &closed) {
            Err(_) => "calls modules with a token that is unknown, or sent without TLS",
            Ok(caller) if policy.is_restricted() || caller.claims == INSIDER => return,
            Ok(caller) if caller.name.is_empty() => "calls modules without a credential",
            Ok(_) => "calls modules with a credential that no access rule names",
        };
        self.outsiders.note(usage, what);
    }

    /// Notes an operator that would lose access. It has been admitted to `method`.
    pub(super) fn survey_operator(
        &self,
        operator: &Credential,
        method: &str,
        usage: &Usage,
        policy: &Policy,
    ) {
        let has_right = policy.is_restricted() || self.is_node(operator);
        if policy.is_closed() || has_right && usage.connection().encrypted {
            return;
        }
        let job = if method == "Backup" { "makes backups" } else { "runs admin commands" };
        let lack = if has_right { "TLS" } else { "an access rule" };
        self.outsiders.note(usage, &format!("{job} without {lack}"));
    }
}
