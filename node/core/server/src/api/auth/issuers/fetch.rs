//! Key sets from a URL, directly or by OpenID Connect's discovery.
//!
//! Each has a thread, so a provider that hangs delays no other one. It asks at intervals, and when
//! a token names an unknown key. While the provider does not answer, the last keys stay for a time.

use std::path::PathBuf;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Arc, Weak};
use std::thread;
use std::time::{Duration, Instant};

use balsa_engine::clock::wall_clock_ms;
use balsa_protocol::text;
use balsa_replica::desired::IssuerState;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderValue, StatusCode};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use tokio::time::timeout_at;

use super::{KeySet, SavedKeys};
use crate::config::{self, Transport};
use crate::http_client;

/// For one request.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The time after a failed request, and between two that clients cause.
const PAUSE: Duration = Duration::from_secs(10);
/// How long calls wait for a request that one of them has caused.
const WAIT: Duration = Duration::from_secs(3);
const ANSWER_BYTES_MAX: usize = 1024 * 1024;

/// Where the keys of an issuer are, and how often to ask.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Remote {
    issuer: String,
    /// `None`: discovery tells.
    url: Option<String>,
    ca: Option<PathBuf>,
    bearer_file: Option<PathBuf>,
    refresh: Duration,
    keep_ms: u64,
    /// No proxy reaches Kubernetes' API.
    is_direct: bool,
}

/// A key set as a provider has sent it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Saved {
    fetched_ms: u64,
    text: String,
}

/// The newest keys from one place. Its thread ends after it is dropped.
pub(super) struct Fetcher {
    pub(super) remote: Remote,
    held: watch::Sender<Held>,
    wake: SyncSender<()>,
    /// When a client last caused a request.
    asked: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Held {
    keys: Option<(Saved, Arc<KeySet>)>,
    /// When the last finished request began, and why it failed.
    attempted: Option<Instant>,
    error: Option<String>,
}

impl Fetcher {
    pub(super) fn start(remote: Remote, saved: &SavedKeys) -> Arc<Self> {
        // A time in the future would keep them for too long.
        let saved = saved.get(&remote.name()).filter(|saved| saved.fetched_ms <= wall_clock_ms());
        let keys = saved.and_then(|it| Some((it.clone(), Arc::new(KeySet::parse(&it.text).ok()?))));
        let (held, (wake, woken)) =
            (watch::Sender::new(Held { keys, ..Held::default() }), sync_channel(1));
        let fetcher = Arc::new(Self { remote, held, wake, asked: Mutex::default() });
        let own = Arc::downgrade(&fetcher);
        if let Err(error) =
            thread::Builder::new().name("keys".into()).spawn(move || run(&own, &woken))
        {
            fetcher.held.send_modify(|held| held.error = Some(error.to_string()));
        }
        fetcher
    }

    /// The keys, unless they are too old.
    pub(super) fn keys(&self) -> Option<Arc<KeySet>> {
        let held = self.held.borrow();
        let (saved, keys) = held.keys.as_ref()?;
        (wall_clock_ms() < self.remote.expires_ms(saved)).then(|| Arc::clone(keys))
    }

    pub(super) fn saved(&self) -> Option<(String, Saved)> {
        Some((self.remote.name(), self.held.borrow().keys.as_ref()?.0.clone()))
    }

    pub(super) fn state(&self) -> IssuerState {
        let (held, url) = (self.held.borrow(), self.remote.issuer.clone());
        let keys = held.keys.as_ref().filter(|(_, keys)| !keys.is_empty());
        let keys_expire_ms = keys.map_or(0, |(saved, _)| self.remote.expires_ms(saved));
        let effect = match keys_expire_ms.saturating_sub(wall_clock_ms()).div_ceil(3_600_000) {
            0 => "its tokens are refused".to_owned(),
            hours => format!("the last ones are used for up to {hours} h more"),
        };
        let say = |why| format!("cannot get the keys of {url}, so {effect}: {why}");
        let problem = held.error.as_ref().map(say);
        // The URL is a label of metrics.
        IssuerState { url: crate::config::without_secrets(&url), keys_expire_ms, problem }
    }

    /// Asks the provider, unless a client has caused that lately, and waits for its answer.
    pub(super) async fn refresh(&self) {
        let asked = {
            let mut asked = self.asked.lock();
            asked.take_if(|at| at.elapsed() >= PAUSE);
            let is_new = asked.is_none();
            let at = *asked.get_or_insert_with(Instant::now);
            if is_new {
                let _ = self.wake.try_send(());
            }
            at
        };
        let mut held = self.held.subscribe();
        let answered = held.wait_for(|held| held.attempted >= Some(asked));
        let _ = timeout_at((asked + WAIT).into(), answered).await;
    }

    /// Asks once, and returns the time until the next request.
    fn attempt(&self) -> Duration {
        let (begun, fetched_ms) = (Instant::now(), wall_clock_ms());
        let (keys, error) = match self.remote.fetch() {
            // A provider that has withdrawn all of its keys has answered, too.
            Ok((text, keys)) => {
                let error = keys.is_empty().then(|| format!("its key set {}", KeySet::EMPTY));
                (Some((Saved { fetched_ms, text }, Arc::new(keys))), error)
            }
            Err(error) => (None, Some(error)),
        };
        let pause = if error.is_some() { PAUSE } else { Duration::MAX };
        self.held.send_modify(|held| {
            *held = Held { keys: keys.or(held.keys.take()), attempted: Some(begun), error };
        });
        pause.min(self.remote.refresh)
    }
}

fn run(fetcher: &Weak<Fetcher>, woken: &Receiver<()>) {
    while let Some(pause) = fetcher.upgrade().map(|fetcher| fetcher.attempt()) {
        if woken.recv_timeout(pause) == Err(RecvTimeoutError::Disconnected) {
            return;
        }
    }
}

impl Remote {
    pub(super) fn of(issuer: &config::Issuer) -> Self {
        Self {
            issuer: issuer.url.clone(),
            url: issuer.jwks_url.clone(),
            ca: issuer.ca.clone(),
            bearer_file: issuer.bearer_file.clone(),
            refresh: Duration::from_millis(issuer.refresh_ms()),
            keep_ms: issuer.keep_ms(),
            is_direct: issuer.namespace.is_some(),
        }
    }

    /// Saved keys are used only for the same place and the same CAs.
    fn name(&self) -> String {
        let ca = self.ca.clone().unwrap_or_default();
        format!("{} {} {}", self.issuer, self.url.as_deref().unwrap_or("discovery"), ca.display())
    }

    fn expires_ms(&self, saved: &Saved) -> u64 {
        saved.fetched_ms.saturating_add(self.keep_ms)
    }

    fn fetch(&self) -> Result<(String, KeySet), String> {
        let url = self.url.clone().map_or_else(|| self.discover(), Ok)?;
        let text = self.get(&url)?;
        let keys = KeySet::parse(&text).map_err(|why| format!("{url} {why}"))?;
        Ok((text, keys))
    }

    /// The URL of the key set.
    fn discover(&self) -> Result<String, String> {
        #[derive(Deserialize)]
        struct Document {
            issuer: String,
            jwks_uri: String,
        }
        let url = format!("{}/.well-known/openid-configuration", self.issuer.trim_end_matches('/'));
        let Document { issuer, jwks_uri } = serde_json::from_str(&self.get(&url)?)
            .map_err(|error| format!("{url} is not an OpenID configuration: {error}"))?;
        if issuer != self.issuer {
            return Err(format!("{url} is for the issuer {issuer:?}; `url` must be exactly that"));
        }
        match Transport::of(&jwks_uri) {
            Some(Transport::Https) => Ok(jwks_uri),
            loopback if loopback == Transport::of(&url) => Ok(jwks_uri),
            _ => Err(format!("{url} names {jwks_uri:?}, which is not a URL with https")),
        }
    }

    /// The files are read each time, because Kubernetes replaces them.
    fn get(&self, url: &str) -> Result<String, String> {
        let failed = |why: String| match why.contains("UnknownIssuer") {
            true => {
                format!("{url}: no trusted CA has issued its certificate; set `ca` in [[issuer]]")
            }
            false => format!("{url}: {why}"),
        };

        let client = http_client::for_url(url, self.ca.clone())?;
        let client = if self.is_direct { client.no_proxy() } else { client }.build();
        let mut request = client.map_err(http_client::cause).map_err(failed)?.get(url);
        if let Some(path) = &self.bearer_file {
            let token = text::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
            let header = HeaderValue::try_from(format!("Bearer {}", token.trim()));
            let header = header.map_err(|_| format!("{} has no valid token", path.display()))?;
            // This replaces the header for credentials in the URL.
            request = request.headers(HeaderMap::from_iter([(AUTHORIZATION, header)]));
        }

        let answer = http_client::run(TIMEOUT, async {
            let response = request.send().await.map_err(http_client::cause)?;
            if response.status() != StatusCode::OK {
                return Ok(Err(response.status()));
            }
            let body = http_client::body(response, ANSWER_BYTES_MAX).await;
            body.map(Ok).map_err(http_client::cause)
        });

        let body = answer.map_err(failed)?.map_err(|status| refusal(url, status))?;
        let body = body.ok_or_else(|| format!("{url} has more than {ANSWER_BYTES_MAX} bytes"))?;
        Ok(text::decode(&body).map_err(|why| format!("{url}: {why}"))?.into_owned())
    }
}

/// Explains a status other than 200.
fn refusal(url: &str, status: StatusCode) -> String {
    let hint = match status.as_u16() {
        // A redirect could lead to plaintext, or take the bearer token elsewhere.
        300..=399 => "; redirects are not followed, so give the final URL in `jwks_url`",
        401 | 403 => "; it needs a valid token in `bearer_file`",
        _ => "",
    };
    format!("{url} answers {status}{hint}")
}
