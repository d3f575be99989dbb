//! Users' passwords, and the tokens that follow from them.
//!
//! A user's token is the PBKDF2 key of its password, and nodes keep only a hash of the token. So
//! each node can check it without a shared secret, and nobody can make it from `balsa.toml`.

use std::fmt;
use std::num::NonZeroU32;
use std::ops::RangeInclusive;

use balsa_engine::policy::Policy;
use balsa_protocol::command::Token;
use balsa_protocol::ids::{hex, unhex};
use ring::pbkdf2;

/// The longest password.
pub const BYTES_MAX: usize = 1024;

/// How the name of a user begins, as a caller.
pub(crate) const USER_PREFIX: &str = "user:";

const SCHEME: &str = "pbkdf2-sha256";
const ROUNDS: NonZeroU32 = NonZeroU32::new(600_000).expect("it is not 0");
/// Leaves room for later versions to raise [`ROUNDS`].
const ROUNDS_ALLOWED: RangeInclusive<u32> = 600_000..=5_000_000;

/// The `hash` of a `[[user]]`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct PasswordHash {
    rounds: NonZeroU32,
    salt: [u8; 16],
    of_token: blake3::Hash,
}

impl PasswordHash {
    /// No password fits it, and finding that out takes the usual time.
    pub(crate) const OF_NOBODY: Self =
        Self { rounds: ROUNDS, salt: [0; 16], of_token: blake3::Hash::from_bytes([0; 32]) };

    /// Hashes a password with a new salt. Slow.
    pub fn new(password: &str) -> Self {
        let salted = Self { salt: rand::random(), ..Self::OF_NOBODY };
        Self { of_token: blake3::hash(salted.derive(password).as_bytes()), ..salted }
    }

    /// The user's token, if this is its password. Slow.
    pub(crate) fn token(&self, password: &str) -> Option<String> {
        Some(self.derive(password)).filter(|token| blake3::hash(token.as_bytes()) == self.of_token)
    }

    fn derive(&self, password: &str) -> String {
        let (mut key, password) = ([0; 32], password.as_bytes());
        pbkdf2::derive(pbkdf2::PBKDF2_HMAC_SHA256, self.rounds, &self.salt, password, &mut key);
        format!("balsa_{}", hex(&key))
    }

    /// Reads what `Display` writes.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let [SCHEME, rounds, salt, of_token] = text.split(':').collect::<Vec<_>>()[..] else {
            return None;
        };
        Some(Self {
            rounds: NonZeroU32::new(rounds.parse().ok().filter(|it| ROUNDS_ALLOWED.contains(it))?)?,
            salt: unhex(salt)?.try_into().ok()?,
            of_token: of_token.parse().ok()?,
        })
    }

    /// The user's entry in the policy. Nodes that know no users keep it, and no token matches it.
    pub(crate) fn entry(&self, name: String) -> Token {
        let parts = [&self.rounds.get().to_be_bytes()[..], &self.salt, self.of_token.as_bytes()];
        Token { name, hash: parts.concat().into() }
    }

    /// `None` for the entry of a `[[token]]`.
    pub(crate) fn of_entry(entry: &Token) -> Option<Self> {
        let (rounds, rest) = entry.hash.split_first_chunk()?;
        let (salt, of_token) = rest.split_first_chunk()?;
        let of_token = blake3::Hash::from_bytes(of_token.try_into().ok()?);
        Some(Self { rounds: NonZeroU32::new(u32::from_be_bytes(*rounds))?, salt: *salt, of_token })
    }
}

impl fmt::Display for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{SCHEME}:{}:{}:{}", self.rounds, hex(&self.salt), self.of_token)
    }
}

/// The name and the hash of each `[[user]]`.
pub(crate) fn users(policy: &Policy) -> impl Iterator<Item = (&str, PasswordHash)> {
    policy.pb().tokens.iter().filter_map(|it| Some((&*it.name, PasswordHash::of_entry(it)?)))
}

/// Whether a `[[user]]` has this name.
pub(crate) fn has_user(policy: &Policy, name: &str) -> bool {
    users(policy).any(|(known, _)| known == name)
}

/// The prefix and the name of the caller whose token has this hash: a `[[token]]` or a `[[user]]`.
pub(crate) fn owner<'a>(policy: &'a Policy, hash: &blake3::Hash) -> Option<[&'a str; 2]> {
    let entry = policy.pb().tokens.iter().find(|it| it.hash.last_chunk() == Some(hash.as_bytes()));
    entry.map(caller)
}

/// The same for an entry of the policy.
pub(crate) fn caller(entry: &Token) -> [&str; 2] {
    [if entry.hash.len() == blake3::OUT_LEN { "token:" } else { USER_PREFIX }, &entry.name]
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored hashes depend on it. The key is from Python's `hashlib.pbkdf2_hmac`.
    #[test]
    fn a_token_is_the_standard_key_of_its_password() {
        let token = "balsa_b29ac292721ff5b9dea1014c326e028ccb57df202f7190022fe50aa678e051ef";
        let (salt, of_token) = ("07".repeat(16), blake3::hash(token.as_bytes()));
        let text = format!("pbkdf2-sha256:600000:{salt}:{of_token}");
        let hash = PasswordHash::parse(&text).unwrap();
        assert_eq!(hash.token("sésame").as_deref(), Some(token));
        assert_eq!(hash.to_string(), text);
        assert_eq!(PasswordHash::of_entry(&hash.entry("ann".into())), Some(hash));
        for (old, new) in [("600000", "1"), ("600000", "60000000"), (":07", ":"), ("256", "1")] {
            assert_eq!(PasswordHash::parse(&text.replacen(old, new, 1)), None, "{new}");
        }
    }
}
