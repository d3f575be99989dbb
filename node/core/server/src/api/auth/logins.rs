//! Checks names and passwords, at a pace that slows guessing.
//!
//! Attempts with one name from one address form a queue, which pauses after each that does not
//! succeed. So others' mistakes lock nobody out. One password is hashed at a time, and addresses
//! take turns at that. Right passwords are remembered, since some clients log in for each stream.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use balsa_engine::policy::Policy;
use balsa_protocol::Reason;
use blake3::Hash;
use parking_lot::Mutex;
use tokio::sync::Mutex as Queue;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use crate::api::wire::status::failure;
use crate::password::{self, PasswordHash, users};

const PAUSE: Duration = Duration::from_secs(1);

/// An address, and the hash of a name. Without a name, the queue is for the address's turn to hash.
type Source = (u64, Option<Hash>);

/// The logins of one node.
pub(crate) struct Logins {
    /// Each has the time at which its next attempt may begin.
    queues: Mutex<HashMap<Source, Arc<Queue<Instant>>>>,
    hashing: Arc<Queue<()>>,
    /// For users that have logged in: a quick hash of the password, and the token.
    known: Arc<Mutex<HashMap<PasswordHash, (Hash, String)>>>,
    /// The key of the quick hashes.
    key: [u8; 32],
    pause: Duration,
}

impl Logins {
    pub(crate) fn new() -> Self {
        let (queues, hashing, known) = Default::default();
        Self { queues, hashing, known, key: rand::random(), pause: PAUSE }
    }

    /// The token for a client at the address `host`. The password of a `[[token]]` is that token.
    pub(crate) async fn token(
        &self,
        policy: &Policy,
        host: u64,
        name: &str,
        password: &str,
    ) -> Result<String, Status> {
        if policy.token(&blake3::hash(password.as_bytes())) == Some(name) {
            return Ok(password.into());
        }
        if !are_on(policy) {
            let why = "logins need a [[user]] and an [[allow]] in balsa.toml";
            return Err(failure(Reason::LoginOff, why));
        }
        let queue = self.queue((host, Some(blake3::hash(name.as_bytes()))));
        let mut next = queue.lock().await;
        if *next > Instant::now() {
            sleep_until(*next).await;
        }
        // Beforehand, because a client can hang up as soon as the answer is slow.
        *next = Instant::now() + self.pause;
        // The error is logged, so it has no name: that may be a misplaced password.
        let wrong = || failure(Reason::LoginFailed, "the name or the password is wrong");
        let token = self.check(policy, host, name, password).await.ok_or_else(wrong)?;
        *next = Instant::now();
        Ok(token)
    }

    async fn check(
        &self,
        policy: &Policy,
        host: u64,
        name: &str,
        password: &str,
    ) -> Option<String> {
        if password.len() > password::BYTES_MAX {
            return None;
        }
        let mut hashes: Vec<_> = users(policy).filter(|it| it.0 == name).map(|it| it.1).collect();
        if hashes.is_empty() {
            hashes.push(PasswordHash::OF_NOBODY);
        }
        let quick = blake3::keyed_hash(&self.key, password.as_bytes());
        let recall = |hash| self.known.lock().get(hash).filter(|it| it.0 == quick).cloned();
        if let Some((_, token)) = hashes.iter().find_map(recall) {
            return Some(token);
        }
        let of_address = self.queue((host, None)).lock_owned().await;
        let of_node = Arc::clone(&self.hashing).lock_owned().await;
        let (known, password) = (Arc::clone(&self.known), password.to_owned());
        let current: Vec<_> = users(policy).map(|(_, hash)| hash).collect();
        let hashed = tokio::task::spawn_blocking(move || {
            let _turns = (of_node, of_address);
            let (hash, token) = hashes.iter().find_map(|it| Some((*it, it.token(&password)?)))?;
            let mut known = known.lock();
            known.retain(|hash, _| current.contains(hash));
            known.insert(hash, (quick, token.clone()));
            Some(token)
        });
        hashed.await.ok()?
    }

    /// Forgets idle queues whenever the map would grow.
    fn queue(&self, source: Source) -> Arc<Queue<Instant>> {
        let (mut queues, now) = (self.queues.lock(), Instant::now());
        if queues.len() == queues.capacity() {
            queues.retain(|_, queue| Arc::get_mut(queue).is_none_or(|it| *it.get_mut() > now));
            let busy = queues.len();
            queues.reserve(busy);
        }
        Arc::clone(queues.entry(source).or_insert_with(|| Arc::new(Queue::new(now))))
    }
}

/// Whether users can log in.
pub(crate) fn are_on(policy: &Policy) -> bool {
    policy.is_restricted() && users(policy).next().is_some()
}

#[cfg(test)]
mod tests {
    use balsa_protocol::command as pb;
    use futures::FutureExt;

    use super::*;

    const LONG: Duration = Duration::from_secs(3600);

    #[tokio::test]
    async fn a_wrong_password_delays_only_its_name_at_its_address() {
        let tokens = vec![PasswordHash::new("right").entry("ann".into())];
        let policy =
            Policy::from(pb::Policy { tokens, rules: vec![<_>::default()], ..Default::default() });
        let logins = Logins { pause: LONG, ..Logins::new() };
        assert!(logins.token(&policy, 1, "ann", "right").await.is_ok());
        assert!(logins.token(&policy, 1, "ann", "wrong").await.is_err());
        assert!(logins.token(&policy, 2, "bob", "right").await.is_err());

        let _busy = logins.hashing.lock().await;
        let unhashed = "x".repeat(password::BYTES_MAX + 1);
        for (host, name, password, at_once) in [
            (1, "ann", "right", None),
            (2, "ann", "right", Some(true)),
            (1, "bob", &unhashed, Some(false)),
            (2, "bob", &unhashed, None),
            // Hanging up avoids no pause.
            (2, "ann", "wrong", None),
            (2, "ann", "right", None),
        ] {
            let answer = logins.token(&policy, host, name, password).now_or_never();
            assert_eq!(answer.map(|it| it.is_ok()), at_once, "{host} {name} {password}");
        }
    }

    #[tokio::test]
    async fn only_idle_queues_are_forgotten() {
        let (logins, later) = (Logins::new(), Instant::now() + LONG);
        *logins.queue((0, None)).lock().await = later;
        let held = logins.queue((1, None));
        (2..1000).for_each(|host| drop(logins.queue((host, None))));
        assert!(logins.queues.lock().len() < 20);
        assert_eq!(*logins.queue((0, None)).lock().await, later);
        assert!(Arc::ptr_eq(&held, &logins.queue((1, None))));
    }
}
