//! JSON Web Tokens: the issuers that this node accepts.
//!
//! Each `[[issuer]]` works by itself, with [`keys`] from a file or from a URL ([`fetch`]). A token
//! only chooses among those keys: URLs and keys in its header are ignored. Other nodes learn the
//! caller's name and its [`claims`] from the log.
//!
//! Verifying a signature takes longer than a small call, so verified tokens are remembered. Whether
//! one is still accepted is decided anew each time.

mod accounts;
pub(super) mod claims;
mod fetch;
mod keys;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use arc_swap::ArcSwap;
use balsa_engine::clock::wall_clock_ms;
use balsa_engine::policy::{INSIDER, Policy};
use balsa_replica::desired::IssuerState;
use futures::future::join_all;
use jsonwebtoken::errors::ErrorKind;
use jsonwebtoken::{Header, Validation, dangerous, decode, decode_header};
use parking_lot::RwLock;
use serde::Deserialize;
use serde_json::Value;

use self::accounts::Account;
pub(crate) use self::fetch::Saved;
use self::fetch::{Fetcher, Remote};
pub(crate) use self::keys::KeySet;
use crate::config;

/// How far an issuer's clock may differ from this node's.
const LEEWAY_S: u64 = 60;
/// The length of all remembered tokens.
const VERIFIED_BYTES_MAX: usize = 2 * 1024 * 1024;

/// The key sets from URLs, by where they came from.
pub(crate) type SavedKeys = BTreeMap<String, Saved>;

/// The issuers in use. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Issuers {
    all: Arc<ArcSwap<Vec<Issuer>>>,
    verified: Arc<RwLock<Remembered>>,
}

#[derive(Default)]
struct Remembered {
    tokens: HashMap<blake3::Hash, Arc<Verified>>,
    bytes: usize,
}

struct Issuer {
    config: config::Issuer,
    source: Source,
}

enum Source {
    /// Empty if the file is not valid.
    File(Arc<KeySet>),
    Url(Arc<Fetcher>),
}

/// A token with a correct signature.
#[derive(Debug)]
pub(crate) struct Verified {
    pub(crate) subject: String,
    issuer: String,
    audiences: Vec<String>,
    /// Identifies the key that has signed it.
    key: blake3::Hash,
    expires_s: u64,
    claims: Value,
}

/// Why a token is refused. If several `[[issuer]]` refuse it, the last of these says most.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, thiserror::Error)]
pub(crate) enum Invalid {
    #[error("it is neither a [[token]] of balsa.toml nor a JSON Web Token")]
    Unknown,
    #[error("its issuer is {0:?}, which is not an [[issuer]] in balsa.toml")]
    Issuer(String),
    #[error("this node has no keys of its issuer; `balsa status` says why")]
    NoKeys,
    #[error("its issuer has no key for {0:?} with this `kid`")]
    Key(String),
    #[error("its signature is wrong")]
    Signature,
    #[error("it has no `aud`, and its `client_id` ({0}) is not in `client_ids` of its [[issuer]]")]
    Client(String),
    #[error("it has the audience {0}, but its [[issuer]] has no `audience`")]
    NoAudience(String),
    #[error("its audience is not {wanted}, but {found}")]
    Audience { wanted: String, found: String },
    #[error("the key that signed it, or its audience, is not accepted any more")]
    Withdrawn,
    #[error("its {0} cannot be read: {1}")]
    Malformed(&'static str, String),
    #[error("its header has `crit`, which is not supported")]
    Critical,
    #[error("it has expired")]
    Expired,
    #[error("it is not valid yet")]
    Early,
    #[error(
        "its claims that balsa.toml names have {bytes} bytes; the limit is {limit} \
         (`max_claims_bytes` of its [[issuer]])"
    )]
    TooLarge { bytes: usize, limit: usize },
    #[error("its subject begins with //{0}/, like the callers of the [[issuer]] with that name")]
    Posing(String),
}

/// What a token must say. Times are seconds since 1970, with or without a fraction.
#[derive(Deserialize)]
struct Required {
    iss: String,
    sub: String,
    #[serde(default, deserialize_with = "config::one_or_more")]
    aud: Vec<String>,
    exp: f64,
}

impl Issuers {
    /// Replaces all issuers, and returns the problems with their files. Those with a new URL begin
    /// with the `saved` keys.
    pub(crate) fn set(&self, issuers: &[config::Issuer], saved: &SavedKeys) -> Vec<String> {
        let (mut fetchers, mut problems) = (self.fetchers(), Vec::new());
        let mut source = |issuer: &config::Issuer| {
            if let Some(path) = &issuer.jwks {
                return Source::File(Arc::new(KeySet::read(path).unwrap_or_else(|why| {
                    problems.push(format!("the tokens of {} are refused: {why}", issuer.url));
                    KeySet::default()
                })));
            }
            let remote = Remote::of(issuer);
            let known = fetchers.iter().find(|fetcher| fetcher.remote == remote).cloned();
            let fetcher = known.unwrap_or_else(|| Fetcher::start(remote, saved));
            fetchers.push(Arc::clone(&fetcher));
            Source::Url(fetcher)
        };
        let all = issuers.iter().map(|it| Issuer { source: source(it), config: it.clone() });
        self.all.store(Arc::new(all.collect()));
        problems
    }

    /// The key sets to keep over a restart.
    pub(crate) fn saved(&self) -> SavedKeys {
        self.fetchers().iter().filter_map(|fetcher| fetcher.saved()).collect()
    }

    /// How fresh the keys from URLs are, for each issuer by its worst.
    pub(crate) fn states(&self) -> Vec<IssuerState> {
        let mut states: Vec<_> = self.fetchers().iter().map(|fetcher| fetcher.state()).collect();
        states.sort_by_key(|it| (it.url.clone(), it.problem.is_none(), it.keys_expire_ms));
        states.dedup_by(|a, b| a.url == b.url);
        states
    }

    fn fetchers(&self) -> Vec<Arc<Fetcher>> {
        self.all.load().iter().filter_map(Issuer::fetcher).collect()
    }

    /// Whether `balsa.toml` has no issuer.
    pub(crate) fn is_empty(&self) -> bool {
        self.all.load().iter().all(|issuer| issuer.config.namespace.is_some())
    }

    /// Accepts a valid token.
    pub(crate) fn verify(&self, token: &str) -> Result<Arc<Verified>, Invalid> {
        let hash = blake3::hash(token.as_bytes());
        let known = self.verified.read().tokens.get(&hash).cloned();
        if let Some(known) = known.filter(|known| self.accepts(known).is_ok()) {
            return Ok(known);
        }
        let verified = Arc::new(self.check(token)?);
        let mut remembered = self.verified.write();
        if remembered.bytes + token.len() > VERIFIED_BYTES_MAX {
            *remembered = Remembered::default();
        }
        remembered.bytes += token.len();
        remembered.tokens.insert(hash, Arc::clone(&verified));
        Ok(verified)
    }

    /// Whether a token that was valid still is.
    pub(crate) fn accepts(&self, token: &Verified) -> Result<(), Invalid> {
        if wall_clock_ms() / 1000 > token.expires_s {
            return Err(Invalid::Expired);
        }
        self.with_any(&token.issuer, |issuer| {
            let is_for_it = issuer.is_addressed(&token.audiences, &token.claims);
            (issuer.keys()?.has(&token.key) && is_for_it).then_some(()).ok_or(Invalid::Withdrawn)
        })
    }

    /// The name of a token's caller: `jwt://NAME/SUBJECT`, or `jwt:SUBJECT` if its issuer has no
    /// name. A [ServiceAccount](Account) has its own form.
    pub(crate) fn caller(&self, token: &Verified) -> Result<String, Invalid> {
        let all = self.all.load();
        let configs = || all.iter().map(|issuer| &issuer.config);
        // It may be gone since the token was verified, and its name with it.
        if configs().all(|it| it.url != token.issuer) {
            return Err(Invalid::Issuer(token.issuer.clone()));
        }
        if let Some(account) = Account::of(token, configs()) {
            return Ok(account.caller());
        }
        let name = config::name_of(configs(), &token.issuer);
        if name.is_none()
            && let Some((other, _)) = config::split_qualified(&token.subject)
            && configs().any(|it| it.name.as_deref() == Some(other))
        {
            return Err(Invalid::Posing(other.into()));
        }
        Ok(format!("jwt:{}", config::qualified(name, &token.subject)))
    }

    /// The claims of a token that its `[[issuer]]` or a rule names, as they are in the log.
    pub(crate) fn claims(&self, token: &Verified, policy: &Policy) -> Result<String, Invalid> {
        let all = self.all.load();
        if Account::of(token, all.iter().map(|it| &it.config)).is_some_and(Account::is_insider) {
            return Ok(INSIDER.into());
        }
        let own = all.iter().filter(|issuer| issuer.config.url == token.issuer);
        let limit = own.clone().filter_map(|issuer| issuer.config.max_claims_bytes).max();
        let limit = limit.map_or(claims::BYTES_MAX, |bytes| bytes as usize);
        let named = own.flat_map(|issuer| &issuer.config.claims).map(String::as_str);
        let named: BTreeSet<_> = named.chain(policy.claims_of(&token.issuer)).collect();
        claims::lines(&token.claims, &named, limit)
            .map_err(|bytes| Invalid::TooLarge { bytes, limit })
    }

    /// Asks the token's issuer for its keys, if the token names one that is not known.
    pub(crate) async fn look_for_key(&self, token: &str) {
        let Ok((header, _, required)) = parse(token) else { return };
        let lacks_key = |issuer: &&Issuer| {
            issuer.config.url == required.iss
                && !issuer.keys().is_ok_and(|keys| keys.fitting(&header).next().is_some())
        };
        let asked: Vec<_> =
            self.all.load().iter().filter(lacks_key).filter_map(Issuer::fetcher).collect();
        join_all(asked.iter().map(|fetcher| fetcher.refresh())).await;
    }

    fn check(&self, token: &str) -> Result<Verified, Invalid> {
        let (header, claims, Required { iss, sub, aud, exp }) = parse(token)?;
        let key = self.with_any(&iss, |issuer| {
            let key = issuer.check(token, &header)?;
            if issuer.is_addressed(&aud, &claims) {
                Ok(key)
            } else {
                Err(issuer.misaddressed(&claims))
            }
        })?;
        let expires_s = (exp.round() as u64).saturating_add(LEEWAY_S);
        Ok(Verified { subject: sub, issuer: iss, audiences: aud, key, expires_s, claims })
    }

    /// The first success of `attempt` with an issuer that has this URL.
    fn with_any<T>(
        &self,
        url: &str,
        attempt: impl Fn(&Issuer) -> Result<T, Invalid>,
    ) -> Result<T, Invalid> {
        let mut refused = None;
        for issuer in self.all.load().iter().filter(|issuer| issuer.config.url == url) {
            match attempt(issuer) {
                Ok(done) => return Ok(done),
                Err(why) => refused = refused.max(Some(why)),
            }
        }
        Err(refused.unwrap_or_else(|| Invalid::Issuer(url.into())))
    }
}

impl Issuer {
    fn fetcher(&self) -> Option<Arc<Fetcher>> {
        match &self.source {
            Source::File(_) => None,
            Source::Url(fetcher) => Some(Arc::clone(fetcher)),
        }
    }

    fn keys(&self) -> Result<Arc<KeySet>, Invalid> {
        let keys = match &self.source {
            Source::File(keys) => Some(Arc::clone(keys)),
            Source::Url(fetcher) => fetcher.keys(),
        };
        keys.filter(|keys| !keys.is_empty()).ok_or(Invalid::NoKeys)
    }

    /// Whether a token is for this cluster. Its client counts only if it names no audience.
    fn is_addressed(&self, audiences: &[String], claims: &Value) -> bool {
        match claims.get("aud") {
            Some(_) => self.config.audience.iter().any(|it| audiences.contains(it)),
            None => self.config.client_ids.iter().any(|it| claims["client_id"] == *it),
        }
    }

    /// Why it is not.
    fn misaddressed(&self, claims: &Value) -> Invalid {
        let found = |name: &str| claims[name].to_string().chars().take(200).collect();
        let wanted: Vec<_> = self.config.audience.iter().map(|it| format!("{it:?}")).collect();
        match claims.get("aud") {
            None => Invalid::Client(found("client_id")),
            Some(_) if wanted.is_empty() => Invalid::NoAudience(found("aud")),
            Some(_) => Invalid::Audience { wanted: wanted.join(" or "), found: found("aud") },
        }
    }

    /// The key that has signed a token that is valid now, for whatever audience.
    fn check(&self, token: &str, header: &Header) -> Result<blake3::Hash, Invalid> {
        let mut validation = Validation::new(header.alg);
        (validation.leeway, validation.validate_nbf) = (LEEWAY_S, true);
        validation.set_required_spec_claims(&["exp"]);
        validation.validate_aud = false;
        let mut refused = Invalid::Key(format!("{:?}", header.alg));
        for key in self.keys()?.fitting(header) {
            let error = match decode::<serde::de::IgnoredAny>(token, &key.public, &validation) {
                Ok(_) => return Ok(key.fingerprint),
                Err(error) => error,
            };
            refused = refused.max(match error.kind() {
                ErrorKind::InvalidSignature | ErrorKind::Base64(_) => Invalid::Signature,
                ErrorKind::ExpiredSignature => Invalid::Expired,
                ErrorKind::ImmatureSignature => Invalid::Early,
                _ => Invalid::Malformed("claims", error.to_string()),
            });
        }
        Err(refused)
    }
}

/// What a token says, before it is verified.
fn parse(token: &str) -> Result<(Header, Value, Required), Invalid> {
    let malformed = |part| {
        move |error: jsonwebtoken::errors::Error| match error.kind() {
            ErrorKind::Json(why) if why.is_data() => Invalid::Malformed(part, why.to_string()),
            _ => Invalid::Unknown,
        }
    };
    let header = decode_header(token).map_err(malformed("header"))?;
    if header.crit.is_some() {
        return Err(Invalid::Critical);
    }
    let claims: Value = dangerous::insecure_decode_claims(token).map_err(malformed("claims"))?;
    let required = Required::deserialize(&claims);
    let required = required.map_err(|why| Invalid::Malformed("claims", why.to_string()))?;
    Ok((header, claims, required))
}
