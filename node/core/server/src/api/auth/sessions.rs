//! Sessions of the console, in which operators' methods are served on the client port.
//!
//! `balsa console` prints a link with a token, which the console exchanges for a session. A token
//! is valid once, so a link in the history of a terminal or browser is useless. Sessions do not
//! survive a restart of the node. Each call is checked against the operator's current rights, and
//! the credential that it had.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_protocol::ids::hex;
use balsa_tls::{Identity, Mode};
use blake3::Hash;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::credential::Credential;

const TOKEN_AGE_MAX: Duration = Duration::from_secs(10 * 60);
const SESSION_AGE_MAX: Duration = Duration::from_secs(60 * 60);
/// The most tokens, and the most sessions. A new one replaces the oldest.
const SECRETS_MAX: usize = 64;

/// The sessions of one node. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Sessions {
    tokens: Secrets,
    sessions: Secrets,
    /// The address of the client port, as others reach it.
    pub(crate) client_addr: String,
    clients: Identity,
}

impl Sessions {
    /// For a client port with this address and this TLS.
    pub(crate) fn new(client_addr: String, clients: Identity) -> Self {
        Self { client_addr, clients, ..Self::default() }
    }

    /// The TLS of the client port.
    pub(crate) fn tls(&self) -> Mode {
        self.clients.mode()
    }

    /// Returns a token for one session of `operator`.
    pub(crate) fn token(&self, operator: &Credential, now: Instant) -> String {
        self.tokens.issue(operator, now, TOKEN_AGE_MAX)
    }

    /// Exchanges a token for a session; returns that and its operator.
    pub(crate) fn begin(&self, token: &str, now: Instant) -> Option<(String, Credential)> {
        let session = Some(CancellationToken::new());
        let operator = Credential { session, ..self.tokens.take(token, now)? };
        Some((self.sessions.issue(&operator, now, SESSION_AGE_MAX), operator))
    }

    /// Ends a session and its streams.
    pub(crate) fn end(&self, session: &str, now: Instant) {
        if let Some(streams) = self.sessions.take(session, now).and_then(|it| it.session) {
            streams.cancel();
        }
    }

    /// The operator of a session.
    pub(crate) fn operator(&self, session: &str, now: Instant) -> Option<Credential> {
        self.sessions.owner(session, now)
    }
}

/// The owner and expiry of each secret, by its hash, so that timing a look-up reveals no secret.
#[derive(Clone, Default)]
struct Secrets(Arc<Mutex<HashMap<Hash, (Credential, Instant)>>>);

impl Secrets {
    fn issue(&self, owner: &Credential, now: Instant, age_max: Duration) -> String {
        let secret = hex(&rand::random::<[u8; 32]>());
        let mut known = self.0.lock();
        if known.len() == SECRETS_MAX {
            let oldest = known.iter().min_by_key(|(_, (_, end))| *end).map(|(hash, _)| *hash);
            known.remove(&oldest.expect("it is full"));
        }
        known.insert(hash(&secret), (owner.clone(), now + age_max));
        secret
    }

    fn owner(&self, secret: &str, now: Instant) -> Option<Credential> {
        let known = self.0.lock();
        let (owner, _) = known.get(&hash(secret)).filter(|(_, end)| now < *end)?;
        Some(owner.clone())
    }

    /// Like `owner`, but also revokes the secret.
    fn take(&self, secret: &str, now: Instant) -> Option<Credential> {
        let (owner, end) = self.0.lock().remove(&hash(secret))?;
        Some(owner).filter(|_| now < end)
    }
}

fn hash(secret: &str) -> Hash {
    blake3::hash(secret.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_begins_one_session_and_both_end() {
        let (sessions, now) = (Sessions::default(), Instant::now());
        let token = sessions.token(&"cert:ann".into(), now);
        assert!(sessions.operator(&token, now).is_none(), "it is no session yet");
        let (session, operator) = sessions.begin(&token, now).unwrap();
        assert_eq!(operator.name, "cert:ann");
        assert!(sessions.begin(&token, now).is_none(), "a token is valid once");
        assert!(sessions.begin(&session, now).is_none());
        for (age, expected) in [(3599, Some("cert:ann")), (3600, None)] {
            let later = now + Duration::from_secs(age);
            assert_eq!(sessions.operator(&session, later).map(|it| it.name).as_deref(), expected);
        }
        let token = sessions.token(&"cert:ann".into(), now);
        assert!(sessions.begin(&token, now + TOKEN_AGE_MAX).is_none());
    }

    #[test]
    fn a_new_token_replaces_the_oldest_above_the_limit() {
        let (sessions, now) = (Sessions::default(), Instant::now());
        let token = |second| sessions.token(&"".into(), now + Duration::from_secs(second));
        let tokens: Vec<_> = (0..=SECRETS_MAX as u64).map(token).collect();
        assert!(sessions.begin(&tokens[0], now).is_none());
        assert!(tokens[1..].iter().all(|token| sessions.begin(token, now).is_some()));
    }
}
