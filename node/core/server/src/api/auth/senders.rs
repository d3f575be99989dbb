//! The senders of webhooks, and their signatures.
//!
//! A module says which sender may call a method, and `balsa.toml` only has the secrets. So no
//! mistake in a file opens the method. The log has the sender's name, as the caller.

use std::sync::Arc;

use arc_swap::ArcSwap;
use balsa_protocol::Reason;
use balsa_protocol::ids::hex;
use balsa_replica::target::SigningKey;
use http::HeaderMap;
use ring::hmac;
use tonic::Status;

use super::credential::Credential;
use crate::api::wire::message::once;
use crate::api::wire::status::failure;
use crate::config::Scheme;

/// How the name of a sender begins, as a caller.
const PREFIX: &str = "webhook:";
/// How far a signature's time may be from the node's, as in the senders' own libraries.
const TOLERANCE_SECONDS: u64 = 300;

/// The senders whose secrets this node has. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Senders(Arc<ArcSwap<Vec<Sender>>>);

pub(crate) struct Sender {
    name: String,
    keys: Keys,
}

enum Keys {
    Standard(Vec<SigningKey>),
    Stripe(Vec<hmac::Key>),
    GitHub(Vec<hmac::Key>),
}

/// The sender of a request, or why it is refused. It is an extension, which no client can set.
#[derive(Clone)]
pub(crate) struct Signed(pub(crate) Result<String, Status>);

impl Senders {
    pub(crate) fn set(&self, senders: Vec<Sender>) {
        self.0.store(Arc::new(senders));
    }

    /// Whether this is a sender's name as a caller.
    pub(super) fn has_caller(&self, caller: &str) -> bool {
        let name = caller.strip_prefix(PREFIX);
        name.is_some_and(|name| self.0.load().iter().any(|sender| sender.name == name))
    }

    /// Fails unless the sender with this name has signed the request.
    pub(crate) fn verify(
        &self,
        name: &str,
        headers: &HeaderMap,
        body: &[u8],
        now_ms: u64,
    ) -> Result<(), Status> {
        let senders = self.0.load();
        let sender = senders.iter().find(|sender| sender.name == name).ok_or_else(|| {
            let why = format!(
                "this node has no secret for the webhook {name:?}: it needs a [[webhook]] with \
                 this name in balsa.toml, and a valid `secret_file`"
            );
            failure(Reason::NotReady, &why)
        })?;
        let time = sender.verify(headers, body)?;
        time.map_or(Ok(()), |time| check_time(time, now_ms))
    }
}

impl Sender {
    /// An error continues a sentence about the file with these secrets.
    pub(crate) fn new(name: &str, scheme: Scheme, secrets: &[String]) -> Result<Self, String> {
        let plain = secrets.iter().map(|it| hmac::Key::new(hmac::HMAC_SHA256, it.as_bytes()));
        let keys = match scheme {
            Scheme::Standard => {
                let keys = secrets.iter().map(|secret| secret.parse::<SigningKey>());
                Keys::Standard(keys.collect::<Result<_, _>>()?)
            }
            // Each line lets its readers sign, so none may be a comment or a placeholder.
            _ if secrets.iter().any(|it| it.len() < 16 || it.starts_with('#')) => {
                return Err("has a line that begins with # or has fewer than 16 characters".into());
            }
            Scheme::Stripe if secrets.iter().any(|secret| !secret.starts_with("whsec_")) => {
                return Err("must have the endpoint's secret, which begins with whsec_".into());
            }
            Scheme::Stripe => Keys::Stripe(plain.collect()),
            Scheme::GitHub => Keys::GitHub(plain.collect()),
        };
        Ok(Self { name: name.to_owned(), keys })
    }

    /// Checks the signature, and returns the time that it covers, if any.
    fn verify<'a>(&self, headers: &'a HeaderMap, body: &[u8]) -> Result<Option<&'a str>, Status> {
        let header = |name: &'static str| {
            let value = once(headers, name, Reason::Unauthenticated)?.filter(|it| !it.is_empty());
            value.ok_or_else(|| refused(&format!("it lacks the header {name}")))
        };
        let (time, given, expected): (_, _, Vec<String>) = match &self.keys {
            Keys::Standard(keys) => {
                let given = values(header("webhook-signature")?, ' ', "v1,");
                let (id, time) = (header("webhook-id")?, header("webhook-timestamp")?);
                (Some(time), given, keys.iter().map(|key| key.sign(id, time, body)).collect())
            }
            Keys::Stripe(keys) => {
                let list = header("stripe-signature")?;
                let [time] = values(list, ',', "t=")[..] else {
                    return Err(refused("stripe-signature must have one time, as t=SECONDS"));
                };
                let sign = |key| in_hex(key, &[time.as_bytes(), b".", body]);
                (Some(time), values(list, ',', "v1="), keys.iter().map(sign).collect())
            }
            Keys::GitHub(keys) => {
                let given = values(header("x-hub-signature-256")?, ',', "sha256=");
                (None, given, keys.iter().map(|key| in_hex(key, &[body])).collect())
            }
        };
        // Hashes are compared in constant time.
        let expected: Vec<_> = expected.iter().map(|it| blake3::hash(it.as_bytes())).collect();
        match given.iter().any(|it| expected.contains(&blake3::hash(it.as_bytes()))) {
            true => Ok(time),
            false => Err(refused("no signature matches its body and a secret in `secret_file`")),
        }
    }
}

/// The caller of a method whose option `webhook` is `wanted`. `None` for other methods.
pub(crate) fn caller(
    wanted: Option<&str>,
    signed: Option<Signed>,
) -> Result<Option<Credential>, Status> {
    let sender = signed.map(|signed| signed.0).transpose()?;
    match wanted {
        Some(name) if sender.as_deref() != wanted => {
            let why = format!("only the webhook {name:?} may call this, with a signed POST");
            Err(failure(Reason::Unauthenticated, &why))
        }
        _ => Ok(wanted.map(|name| format!("{PREFIX}{name}").as_str().into())),
    }
}

/// The rest of each item of a list that has this prefix.
fn values<'a>(list: &'a str, separator: char, prefix: &str) -> Vec<&'a str> {
    list.split(separator).filter_map(|item| item.trim().strip_prefix(prefix)).collect()
}

fn in_hex(key: &hmac::Key, parts: &[&[u8]]) -> String {
    let mut signing = hmac::Context::with_key(key);
    parts.iter().for_each(|part| signing.update(part));
    hex(signing.sign().as_ref())
}

fn check_time(time: &str, now_ms: u64) -> Result<(), Status> {
    let seconds: u64 = time.parse().map_err(|_| refused("its time is not a number of seconds"))?;
    match seconds.abs_diff(now_ms / 1000) {
        0..=TOLERANCE_SECONDS => Ok(()),
        off => Err(refused(&format!(
            "its time is {off} s from this node's clock; the limit is {TOLERANCE_SECONDS} s"
        ))),
    }
}

fn refused(why: &str) -> Status {
    failure(Reason::Unauthenticated, &format!("the webhook is not valid: {why}"))
}
