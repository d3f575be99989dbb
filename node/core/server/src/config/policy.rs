//! Access control: `[[token]]`, `[[user]]`, `[[allow]]` and `[web]`.
//!
//! Tokens and rules are replicated. Each key of a rule only adds callers or rights, so a rule that
//! loses a line allows less, or is not valid.

use balsa_engine::policy::{MODULE_PREFIX, Policy};
use balsa_protocol::command as pb;
use balsa_protocol::ids::unhex;
use bytes::Bytes;
use http::Uri;
use prost::Message;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::issuer::{Issuer, name_of, qualified};
use crate::password::PasswordHash;

/// Nodes exchange their policies every second.
const POLICY_BYTES_MAX: usize = 64 * 1024;

/// How the tokens of `balsa token new` begin.
const TOKEN_PREFIX: &str = "balsa_";

/// What `operate` can grant. `*` stands for all but `rows`.
pub(crate) const RIGHTS: [&str; 5] = ["backup", "modules", "members", "effects", "rows"];

/// `[[token]]`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Token {
    #[serde(deserialize_with = "name")]
    name: String,
    #[serde(deserialize_with = "hash")]
    hash: Bytes,
}

/// `[[user]]`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct User {
    #[serde(deserialize_with = "name")]
    name: String,
    #[serde(deserialize_with = "password_hash")]
    hash: PasswordHash,
}

/// `[[allow]]`
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Rule {
    #[serde(default, deserialize_with = "callers")]
    who: Vec<String>,
    #[serde(default, deserialize_with = "name")]
    issuer: String,
    #[serde(default, deserialize_with = "names")]
    subjects: Vec<String>,
    #[serde(default, deserialize_with = "name")]
    claim: String,
    #[serde(default, deserialize_with = "names")]
    values: Vec<String>,
    #[serde(default, deserialize_with = "scopes")]
    scopes: Vec<String>,
    #[serde(default, deserialize_with = "name")]
    roles_from: String,
    #[serde(default, deserialize_with = "calls")]
    call: Vec<String>,
    #[serde(default, deserialize_with = "operations")]
    operate: Vec<String>,
    #[serde(default, deserialize_with = "name")]
    role: String,
}

impl Rule {
    fn check(self, issuers: &[Issuer]) -> Result<pb::Rule, String> {
        let Self { who, issuer, subjects, claim, values, scopes, roles_from, call, operate, role } =
            self;
        let grants = !(call.is_empty() && operate.is_empty() && role.is_empty());
        // "*" stays, so that it matches at nodes with and without the issuer's name.
        let name = |subject: &str| name_of(issuers, &issuer).filter(|_| subject != "*");
        let subjects = subjects.iter().map(|it| qualified(name(it), it)).collect();
        let people = pb::People { issuer, subjects, claim, values, scopes, roles_from };
        if people == pb::People::default() {
            return match grants && !who.is_empty() {
                true => Ok(pb::Rule { who, call, operate, role, people: None }),
                false => Err(format!(
                    "the [[allow]] with who = {who:?} allows nothing; it needs `who`, and `call`, \
                     `operate` or `role`"
                )),
            };
        }
        let pb::People { issuer, subjects, claim, values, scopes, roles_from } = &people;
        let why = if issuer.is_empty() {
            let keys = "`subjects`, `claim`, `values`, `scopes` or `roles_from`";
            return Err(format!(
                "an [[allow]] with {keys} needs `issuer`, the url of an [[issuer]]"
            ));
        } else if !who.is_empty() {
            "also has `who`; write two rules"
        } else if claim.is_empty() != values.is_empty() {
            "needs both `claim` and `values`, or neither"
        } else if [subjects, values, scopes].iter().filter(|it| !it.is_empty()).count() != 1 {
            "needs either `subjects`, with [\"*\"] for all its users, or `claim` and `values`, or \
             `scopes`"
        } else if !grants && roles_from.is_empty() {
            "allows nothing; it needs `call`, `operate`, `role` or `roles_from`"
        } else {
            return Ok(pb::Rule { who, call, operate, role, people: Some(people) });
        };
        Err(format!("the [[allow]] with issuer = {issuer:?} {why}"))
    }
}

/// The policy of these sections. It does not depend on their order.
pub(super) fn policy(
    tokens: Vec<Token>,
    users: Vec<User>,
    rules: Vec<Rule>,
    issuers: &[Issuer],
    targets: Vec<pb::Target>,
) -> Result<Policy, String> {
    let token = |Token { name, hash }| pb::Token { name, hash };
    let mut tokens: Vec<_> = tokens.into_iter().map(token).collect();
    tokens.extend(users.into_iter().map(|user| user.hash.entry(user.name)));
    tokens.sort_by(|a, b| (&a.name, &a.hash).cmp(&(&b.name, &b.hash)));
    let mut rules =
        rules.into_iter().map(|rule| rule.check(issuers)).collect::<Result<Vec<_>, _>>()?;
    rules.sort_by_cached_key(Message::encode_to_vec);
    let policy = pb::Policy { tokens, rules, targets, closed: false };
    match policy.encoded_len() {
        0..=POLICY_BYTES_MAX => Ok(policy.into()),
        bytes => Err(format!(
            "[[user]], [[token]], [[allow]] and [[target]] take {bytes} bytes; the limit is \
             {POLICY_BYTES_MAX}"
        )),
    }
}

/// These tokens, with a rule that allows nothing.
pub(super) fn for_nobody(policy: &Policy) -> Policy {
    pb::Policy { rules: vec![pb::Rule::default()], ..policy.pb().clone() }.into()
}

/// The first module that a rule names as a caller.
pub(super) fn named_module(policy: &Policy) -> Option<&String> {
    policy.pb().rules.iter().flat_map(|rule| &rule.who).find(|who| who.starts_with(MODULE_PREFIX))
}

/// A message about the file, without the tokens that were pasted into it: anyone can see the
/// status.
pub(super) fn without_tokens(message: &str) -> String {
    let mut parts = message.split(TOKEN_PREFIX);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |said, part| {
        let rest = part.trim_start_matches(|letter: char| letter.is_ascii_hexdigit());
        match part.len() - rest.len() {
            0..16 => said + TOKEN_PREFIX + part,
            _ => said + TOKEN_PREFIX + "..." + rest,
        }
    })
}

pub(super) fn name<'de, D: Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    let name = String::deserialize(from)?;
    match name.is_empty() || name.contains(char::is_control) {
        true => Err(D::Error::custom("must not be empty or contain control characters")),
        false => Ok(name),
    }
}

pub(super) fn names<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let is_name = |name: &str| !name.is_empty() && !name.contains(char::is_control);
    list(from, is_name, "a text that is not empty and has no control characters")
}

fn scopes<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let is_scope = |it: &str| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_graphic());
    list(from, is_scope, "one scope in each text, in ASCII and without spaces")
}

fn hash<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
    let text = String::deserialize(from)?;
    let hash = unhex(&text).filter(|hash| hash.len() == blake3::OUT_LEN);
    let expected = match text.starts_with(TOKEN_PREFIX) {
        true => "this is the token, not its hash, which `balsa token new` prints on standard error",
        false => "must be the 64 hex digits that `balsa token new NAME` prints",
    };
    hash.map(Bytes::from).ok_or_else(|| D::Error::custom(expected))
}

/// The error does not quote the value, which may be the password.
fn password_hash<'de, D: Deserializer<'de>>(from: D) -> Result<PasswordHash, D::Error> {
    let hash = String::deserialize(from).ok().and_then(|text| PasswordHash::parse(&text));
    hash.ok_or_else(|| D::Error::custom("this is not a hash that `balsa user hash NAME` prints"))
}

pub(super) fn callers<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let is_caller = |who: &str| {
        let parts = who.split_once(':');
        who == "*" || parts.is_some_and(|(kind, name)| !kind.is_empty() && !name.is_empty())
    };
    let expected = "\"cert:NAME\", \"token:NAME\", \"jwt:SUBJECT\", \"module:NAME\", \
                    \"user:NAME\", \"serviceaccount:NAME\", a certificate's URI, or \"*\"";
    list(from, is_caller, expected)
}

fn calls<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let is_call = |call: &str| {
        let parts = call.split_once('/');
        let is_method = |(service, method): (&str, &str)| {
            !service.is_empty() && !method.is_empty() && !method.contains('/')
        };
        ["queries", "*"].contains(&call) || parts.is_some_and(is_method)
    };
    let expected = "\"package.Service/Method\", \"package.Service/*\", \"queries\", or \"*\"";
    list(from, is_call, expected)
}

fn operations<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let expected = "\"backup\", \"modules\", \"members\", \"effects\", \"rows\", or \"*\"";
    list(from, |what| what == "*" || RIGHTS.contains(&what), expected)
}

pub(super) fn origins<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let is_origin = |origin: &str| {
        let page: Option<Uri> = origin.parse().ok();
        let parts = page.as_ref().and_then(|page| Some((page.scheme_str()?, page.authority()?)));
        // Without a path, not even `/`.
        parts.is_some_and(|(scheme, host)| format!("{scheme}://{host}").len() == origin.len())
    };
    list(from, is_origin, "what browsers send, such as \"https://app.example.com\"")
}

pub(super) fn hosts<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
    let is_name = |name: &str| !name.is_empty() && name.bytes().all(is_in_name);
    list(from, is_name, "a host name without a scheme and a port, such as \"balsa.example.com\"")
}

/// A list of texts, each of which `is_valid`.
fn list<'de, D: Deserializer<'de>>(
    from: D,
    is_valid: impl Fn(&str) -> bool,
    expected: &str,
) -> Result<Vec<String>, D::Error> {
    let list = Vec::<String>::deserialize(from)?;
    match list.iter().find(|text| !is_valid(text)) {
        Some(wrong) => Err(D::Error::custom(format!("{wrong:?} is not valid; use {expected}"))),
        None => Ok(list),
    }
}
