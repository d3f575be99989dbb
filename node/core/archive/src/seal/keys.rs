//! The public and private keys of `age-keygen`. Errors never repeat what may be a private key.
#![expect(deprecated, reason = "`age-keygen` makes X25519 keys by default")]

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use age::secrecy::ExposeSecret;
use age::{Encryptor, Identity, pq, x25519};
use balsa_protocol::text;

use super::Error;
use super::opening::AGE;

const PRIVATE: &str = "AGE-SECRET-KEY-";
const LARGEST_FILE: u64 = 1 << 20;

/// A public key.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Recipient(Public);

#[derive(Debug, Clone, PartialEq, Eq)]
enum Public {
    Classic(x25519::Recipient),
    PostQuantum(Box<pq::Recipient>),
}

impl FromStr for Recipient {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let text = text.trim();
        let post_quantum = || text.parse().ok().map(|key| Public::PostQuantum(Box::new(key)));
        let key = text.parse().ok().map(Public::Classic).or_else(post_quantum);
        let why = match key {
            Some(key) => return Ok(Self(key)),
            None if has_private_key(text) => "this is a private key",
            None if text.starts_with("age1") => {
                "this public key is mistyped, incomplete or one of a plugin"
            }
            None => "a public key begins with age1",
        };
        Err(Error::Key(format!("{why}; `age-keygen -y FILE` prints the public key")))
    }
}

impl fmt::Display for Recipient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Public::Classic(key) => write!(f, "{key}"),
            Public::PostQuantum(key) => write!(f, "{key}"),
        }
    }
}

pub(super) fn encryptor(recipients: &[Recipient]) -> io::Result<Encryptor> {
    let is_classic = |it: &Recipient| matches!(it.0, Public::Classic(_));
    if recipients.iter().any(is_classic) && !recipients.iter().all(is_classic) {
        return Err(io::Error::other("post-quantum keys (age1pq1...) cannot be mixed with others"));
    }
    let keys = recipients.iter().map(|recipient| match &recipient.0 {
        Public::Classic(key) => key as &dyn age::Recipient,
        Public::PostQuantum(key) => &**key,
    });
    Encryptor::with_recipients(keys).map_err(io::Error::other)
}

/// Private keys. The default is none.
#[derive(Clone, Default)]
pub struct Keys(Vec<Arc<dyn Identity + Send + Sync>>);

impl Keys {
    /// The text of a new key file, and its public key.
    pub fn generate() -> (String, Recipient) {
        let key = x25519::Identity::generate();
        let public = Recipient(Public::Classic(key.to_public()));
        (format!("# public key: {public}\n{}\n", key.to_string().expose_secret()), public)
    }

    /// Its errors name the file, which may be a pipe.
    pub fn read(path: &Path) -> Result<Self, Error> {
        let mut bytes = Vec::new();
        let read = File::open(path).and_then(|it| it.take(LARGEST_FILE).read_to_end(&mut bytes));
        if read.is_err() && path.to_string_lossy().contains(PRIVATE) {
            return Err(Error::Key("name the file of the private key, not the key itself".into()));
        }
        let keys = read.map_err(Error::Io).and_then(|_| Self::parse(&bytes));
        keys.map_err(|why| Error::Key(format!("cannot use the key file {}: {why}", path.display())))
    }

    /// Finds the keys among any other text, which is safe because each has a checksum. Password
    /// managers and shells add quotes and labels, and join lines.
    pub fn parse(bytes: &[u8]) -> Result<Self, Error> {
        let text = text::decode_lossy(bytes);
        let mut keys = Self::default();
        for (line, number) in text.to_ascii_uppercase().lines().zip(1..) {
            for (start, _) in line.match_indices(PRIVATE) {
                let is_end = |it: char| !it.is_ascii_alphanumeric() && it != '-';
                let word = line[start..].split(is_end).next().unwrap_or_default();
                if let Ok(key) = word.parse::<x25519::Identity>() {
                    keys.0.push(Arc::new(key));
                } else if let Ok(key) = word.parse::<pq::Identity>() {
                    keys.0.push(Arc::new(key));
                } else if !line.starts_with('#') {
                    let why = format!("the key in line {number} is mistyped or incomplete");
                    return Err(Error::Key(why));
                }
            }
        }
        if keys.is_empty() { Err(Error::Key(why_no_key(&text).into())) } else { Ok(keys) }
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn identities(&self) -> impl Iterator<Item = &dyn Identity> {
        self.0.iter().map(|key| &**key as &dyn Identity)
    }
}

pub(crate) fn has_private_key(text: &str) -> bool {
    text.to_ascii_uppercase().contains(PRIVATE)
}

fn why_no_key(text: &str) -> &'static str {
    if text.starts_with(AGE) || text.contains("BEGIN AGE ENCRYPTED FILE") {
        "it is encrypted itself; open it with `age -d` first"
    } else if text.contains("AGE-PLUGIN-") || text.contains("PRIVATE KEY-----") {
        "only keys of `age-keygen` are supported, not those of plugins, SSH or TLS"
    } else if text.contains("age1") {
        "it has only a public key; the private key begins with AGE-SECRET-KEY-"
    } else {
        "it has no private key, which begins with AGE-SECRET-KEY-"
    }
}

impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keys({})", self.0.len())
    }
}
