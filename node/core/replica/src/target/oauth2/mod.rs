//! Keeps the access token of one target in memory, and renews it, with one request at a time.

mod grant;
#[cfg(test)]
mod tests;

pub use self::grant::OAuth2;

use std::fmt::Display;
use std::sync::Arc;
use std::time::{Duration, Instant};

use balsa_protocol::command as pb;
use http::HeaderValue;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;

use super::secrets::Secrets;
use super::{Client, Endpoint, Failure, Sent, timed_out};

/// Between requests for a token. It doubles while they fail, or the target refuses their tokens.
const GAP_MIN: Duration = Duration::from_millis(100);
const GAP_MAX: Duration = Duration::from_secs(10);
const RETRY_AFTER_MAX: Duration = Duration::from_secs(300);
/// A target that repeats an answer can echo the token of an earlier attempt.
const BLANKED_TOKENS: usize = 4;

pub(super) struct Token {
    pub(super) header: HeaderValue,
    /// The secrets of the target, with this token and the ones before it.
    pub(super) secrets: Secrets,
    requested: Instant,
    lifetime: Duration,
}

impl Token {
    fn is_due(&self) -> bool {
        self.requested.elapsed() >= self.lifetime * 3 / 4
    }

    /// The rest of its lifetime is for the way to the target.
    fn is_usable(&self) -> bool {
        self.requested.elapsed() < self.lifetime * 19 / 20
    }
}

#[derive(Default)]
struct State {
    token: Option<Arc<Token>>,
    /// Newest first.
    recent: Vec<String>,
    /// When the last request ended.
    fetched: Option<Instant>,
    /// Of that request, or of its token.
    failure: Option<Failure>,
    /// Since the target has last accepted a token.
    failures: u32,
}

impl State {
    fn fail(&mut self, failure: Failure) {
        self.failure = Some(failure);
        self.failures = self.failures.saturating_add(1);
    }

    /// The time until the next request may begin.
    fn pause(&self) -> Duration {
        let (Some(fetched), Some(failure)) = (self.fetched, &self.failure) else {
            return Duration::ZERO;
        };
        let gap = GAP_MIN.saturating_mul(2_u32.saturating_pow(self.failures)).min(GAP_MAX);
        gap.max(failure.retry_after.min(RETRY_AFTER_MAX)).saturating_sub(fetched.elapsed())
    }

    fn current(&self) -> Result<Arc<Token>, Failure> {
        self.token.clone().filter(|token| token.is_usable()).ok_or_else(|| Failure {
            retry_after: self.pause(),
            ..self.failure.clone().unwrap_or_else(|| failure("it has expired at once"))
        })
    }

    fn wants_token(&self) -> bool {
        self.token.as_ref().is_none_or(|token| token.is_due()) && self.pause().is_zero()
    }
}

pub(super) struct Tokens {
    grant: Arc<OAuth2>,
    /// For the token endpoint.
    client: Client,
    state: Mutex<State>,
    turn: Arc<tokio::sync::Mutex<()>>,
}

impl Tokens {
    /// `None` for a target without OAuth2.
    pub(super) fn new(endpoint: &Endpoint, timeout_ms: u64) -> Option<Arc<Self>> {
        let grant = endpoint.oauth2.clone()?;
        let mut issuer = Endpoint::new(grant.url.clone(), false, <_>::default(), grant.tls.clone());
        issuer.proxy.clone_from(&endpoint.proxy);
        issuer.secrets = endpoint.secrets.with([]);
        let target = pb::Target { timeout_ms, retry_on: vec![429], ..pb::Target::default() };
        let client = Client::new(target, issuer.into());
        Some(Arc::new(Self { grant, client, state: Mutex::default(), turn: Arc::default() }))
    }

    pub(super) fn has_usable(&self) -> bool {
        self.state.lock().current().is_ok()
    }

    /// Waits only if there is no usable token, and leaves half of an attempt's time to the effect.
    pub(super) async fn get(self: &Arc<Self>) -> Result<Arc<Token>, Failure> {
        if let Ok(turn) = Arc::clone(&self.turn).try_lock_owned()
            && self.state.lock().wants_token()
        {
            tokio::spawn(Arc::clone(self).renew(turn));
        }
        if let Ok(token) = self.state.lock().current() {
            return Ok(token);
        }
        let renewed = async {
            let turn = Arc::clone(&self.turn).lock_owned().await;
            if self.state.lock().wants_token() {
                // It outlives this attempt, so that a slow endpoint serves the next one.
                let _ = tokio::spawn(Arc::clone(self).renew(turn)).await;
            }
        };
        let half_ms = self.client.target.timeout_ms / 2;
        let waited = timeout(Duration::from_millis(half_ms), renewed).await;
        waited.map_err(|_| failure(timed_out(half_ms)))?;
        self.state.lock().current()
    }

    async fn renew(self: Arc<Self>, _turn: OwnedMutexGuard<()>) {
        let requested = Instant::now();
        let fetched = self.grant.fetch(&self.client).await;
        let mut state = self.state.lock();
        state.fetched = Some(Instant::now());
        match fetched {
            Ok((header, lifetime)) => {
                let text = header.to_str().unwrap_or_default().trim_start_matches("Bearer ");
                state.recent.insert(0, text.to_owned());
                state.recent.truncate(BLANKED_TOKENS);
                let secrets = self.client.endpoint.secrets.with(state.recent.clone());
                let token = Token { header, secrets, requested, lifetime };
                state.failure = None;
                if token.is_due() {
                    state.fail(failure("it has expired at once"));
                }
                state.token = Some(token.into());
            }
            Err(failure) => state.fail(failure),
        }
    }

    /// Forgets a token that the target has refused, unless it is replaced already.
    pub(super) fn note(&self, used: &Arc<Token>, sent: &Sent) {
        let mut state = self.state.lock();
        let is_refused = match sent {
            Sent::Failed(failure) => failure.is_unauthenticated,
            // With `at_most_once`, the refusal is the answer.
            Sent::Answered(it, _) => {
                [401, tonic::Code::Unauthenticated as u32].contains(&it.status)
            }
            Sent::Unknown(_) => false,
        };
        if is_refused {
            if state.token.take_if(|token| Arc::ptr_eq(token, used)).is_some() {
                state.fail(failure("the target has refused the last one (401 or UNAUTHENTICATED)"));
            }
        } else if matches!(sent, Sent::Answered(..)) && state.failure.is_none() {
            state.failures = 0;
        }
    }
}

/// Without a token, the effect has not left.
fn failure(why: impl Display) -> Failure {
    Failure { why: format!("no OAuth2 token: {why}"), is_unreachable: true, ..Failure::default() }
}
