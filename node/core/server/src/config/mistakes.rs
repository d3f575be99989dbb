//! Settings of access control that are valid, but are ignored, can never match, or are unsafe.

use std::collections::{BTreeMap, BTreeSet};

use balsa_engine::wasm::{Method, embedded};
use balsa_protocol::command::{People, Rule, Token};
use balsa_tls::Mode;

use super::{Config, name_of, qualified, split_qualified};
use crate::api::webhook_of;
use crate::password::{caller, has_user, users};

impl Config {
    pub(super) fn access_warnings(&self) -> Vec<String> {
        let (policy, mut warnings) = (self.policy.pb(), Vec::new());
        for rule in &policy.rules {
            warnings.extend(rule.who.iter().filter_map(|who| self.never_is("allow", who)));
            warnings.extend(rule.people.iter().flat_map(|people| self.never_are(people)));
        }
        for rate in &self.rates {
            warnings.extend(rate.who.iter().filter_map(|who| self.never_is("rate", who)));
            if let Some(name) = &rate.module
                && name != embedded::NAME
                && self.modules.iter().all(|module| module.name != *name)
            {
                warnings.push(format!("[[rate]] names {name:?}, but there is no such [[module]]"));
            }
        }
        let is_for_all = |rule: &Rule| rule.who.iter().any(|who| who == "*");
        if policy.rules.iter().any(|rule| is_for_all(rule) && !rule.operate.is_empty()) {
            warnings.push("an [[allow]] lets anyone operate the cluster, even anonymously".into());
        }
        for issuer in self.issuers.iter().filter(|issuer| issuer.url.contains("/.well-known/")) {
            let url = &issuer.url;
            warnings
                .push(format!("{url} is no claim `iss`; an issuer's url ends before /.well-known"));
        }
        warnings.extend(self.ignored_names());
        for (at, token) in policy.tokens.iter().enumerate() {
            let name = caller(token).concat();
            if self.policy.is_restricted()
                && !self.policy.names((&*name).into())
                && !policy.rules.iter().any(is_for_all)
            {
                warnings.push(format!("no [[allow]] names {name}, so it may do nothing"));
            }
            let is_same = |other: &&Token| other.hash == token.hash && other.name != token.name;
            if let Some(first) = policy.tokens[..at].iter().find(is_same) {
                let first = caller(first).concat();
                warnings.push(format!("{name} is ignored: {first} has its hash"));
            }
        }
        for issuer in self.issuers.iter().filter(|issuer| issuer.jwks.is_some()) {
            let has_times = issuer.refresh_ms.or(issuer.keep_ms).is_some();
            if has_times || issuer.ca.is_some() || issuer.bearer_file.is_some() {
                warnings.push(format!(
                    "the keys of {} are in a file, so its `ca`, `bearer_file`, `refresh_ms` and \
                     `keep_ms` are ignored",
                    issuer.url
                ));
            }
        }
        for origin in self.web.origins.iter().filter(|origin| origin.contains('*')) {
            warnings.push(format!(
                "web.origins has no patterns, so {origin} never matches; list each origin"
            ));
        }
        if users(&self.policy).next().is_some()
            && self.tls.clients != Mode::Required
            && !self.node.client_addr.ip().is_loopback()
        {
            let text = "tls.clients is not \"required\", so the network may see users' passwords";
            warnings.push(text.into());
        }
        if self.tls.dir.is_some() && !self.tls.has_mode {
            warnings.push("tls.dir is ignored: [tls] sets neither `clients` nor `peers`".into());
        }
        if self.tls.clients_cert.is_some() && self.tls.clients == Mode::Off {
            warnings.push("tls.clients_cert is ignored: tls.clients is \"off\"".into());
        }
        warnings.dedup();
        warnings
    }

    /// Names of issuers that are ignored.
    fn ignored_names(&self) -> impl Iterator<Item = String> {
        self.issuers.iter().filter_map(|issuer| {
            let (url, own) = (&issuer.url, issuer.name.as_deref()?);
            let first = name_of(&self.issuers, url).filter(|first| *first != own)?;
            Some(format!(
                "the name {own:?} is ignored: an earlier [[issuer]] with the url {url} has the \
                 name {first:?}"
            ))
        })
    }

    /// Whether an issuer has this name. `None` asks for one that has no name.
    fn has_issuer(&self, name: Option<&str>) -> bool {
        self.issuers.iter().any(|issuer| name_of(&self.issuers, &issuer.url) == name)
    }

    /// Why no caller can have this name.
    fn never_is(&self, section: &str, who: &str) -> Option<String> {
        let has_token =
            |name| self.policy.pb().tokens.iter().any(|it| caller(it) == ["token:", name]);
        let why = match who.split_once(':')? {
            ("token", name) if !has_token(name) => "there is no such [[token]]".into(),
            ("token", _) => return None,
            ("user", name) if has_user(&self.policy, name) => return None,
            ("user", name) if !name.starts_with("//") => "there is no such [[user]]".into(),
            ("webhook", name) if self.has_webhook(name) => return None,
            ("webhook", name) if !name.starts_with("//") => "there is no such [[webhook]]".into(),
            ("jwt", subject) if subject.ends_with('*') => format!(
                "`who` has no patterns; use issuer = \"URL\" and subjects = [{:?}] instead",
                split_qualified(subject).map_or(subject, |(_, subject)| subject)
            ),
            ("jwt", _) if self.issuers.is_empty() => "there is no [[issuer]]".into(),
            ("jwt", subject) => match split_qualified(subject).map(|(name, _)| name) {
                name if self.has_issuer(name) => return None,
                Some(name) => format!("no [[issuer]] has the name {name:?}"),
                None => format!("each [[issuer]] has a `name`; write jwt://NAME/{subject}"),
            },
            (_, name) if name.ends_with('*') => "`who` has no patterns".into(),
            // It may be one that is pushed.
            ("module", _) => return None,
            ("serviceaccount", name) if name.contains(':') => {
                "an account of another namespace is serviceaccount:NAMESPACE/NAME".into()
            }
            ("serviceaccount", _) => return None,
            (kind, name) if !["cert", "urn"].contains(&kind) && !name.starts_with("//") => {
                "only a certificate with this URI has that name; others begin with cert:, token:, \
                 user:, jwt:, serviceaccount: or module:"
                    .into()
            }
            _ if [self.tls.clients, self.tls.peers] == [Mode::Off; 2] => {
                "TLS is off, so no client has a certificate".into()
            }
            _ => return None,
        };
        Some(format!("[[{section}]] names {who}, but {why}"))
    }

    /// Why some of these people cannot call.
    fn never_are(&self, people: &People) -> Vec<String> {
        let is_known = self.issuers.iter().any(|issuer| issuer.url == people.issuer);
        let unknown = format!(
            "[[allow]] names the issuer {:?}, but no [[issuer]] has exactly this url",
            people.issuer
        );
        let added = qualified(name_of(&self.issuers, &people.issuer), "");
        let subjects = people.subjects.iter().filter_map(|subject| {
            let subject = subject.strip_prefix(&added).unwrap_or(subject);
            let why = match subject.strip_suffix('*').unwrap_or(subject) {
                text if text.starts_with("jwt:") => "subjects do not begin with jwt:",
                text if text.contains('*') => "only a * at the end is a pattern",
                _ => return None,
            };
            Some(format!("[[allow]] names the subject {subject}, but {why}"))
        });
        let values = people.values.iter().filter(|value| value.contains('*'));
        let values = values
            .map(|it| format!("[[allow]] names the value {it}, but `values` has no patterns"));
        let scopes = people.scopes.iter().filter(|scope| scope.contains('*'));
        let scopes = scopes
            .map(|it| format!("[[allow]] names the scope {it}, but `scopes` has no patterns"));
        (!is_known)
            .then_some(unknown)
            .into_iter()
            .chain(subjects)
            .chain(values)
            .chain(scopes)
            .collect()
    }

    /// Warnings about rules and webhooks that do not fit these methods.
    pub fn unknown_methods(&self, methods: &[Method]) -> Vec<String> {
        let calls = self.policy.pb().rules.iter().flat_map(|rule| &rule.call);
        let is_served = |call: &str| {
            call.starts_with("balsa.")
                || methods.iter().any(|method| {
                    balsa_engine::policy::covers(call, &method.path[1..], method.kind)
                })
        };
        let unknown = calls.filter(|call| call.contains('/') && !is_served(call));
        let say =
            |call| format!("[[allow]] names {call}, but no module in this file has such a method");
        let webhooks = [self.unusable_webhooks(methods), self.shared_webhooks(methods)];
        unknown.map(say).chain(webhooks.concat()).collect()
    }

    fn has_webhook(&self, name: &str) -> bool {
        self.webhooks.iter().any(|webhook| webhook.name == name)
    }

    /// Why senders cannot call these methods.
    fn unusable_webhooks(&self, methods: &[Method]) -> Vec<String> {
        let wanted: Vec<_> = methods.iter().filter_map(|it| Some((webhook_of(it)?, it))).collect();
        let closed = wanted.iter().filter_map(|(name, method)| {
            let (caller, path) = (format!("webhook:{name}"), &method.path[1..]);
            let why = if !self.has_webhook(name) {
                "there is no such [[webhook]]"
            } else if !self.policy.may_call(&*caller, path, method.kind) {
                "no [[allow]] lets it"
            } else {
                return None;
            };
            Some(format!("only {caller} may call {path}, but {why}"))
        });
        let names = self.webhooks.iter().map(|webhook| &webhook.name);
        let unused = names.filter(|name| wanted.iter().all(|(other, _)| other != *name));
        let unused = unused.map(|name| {
            format!(
                "the [[webhook]] {name:?} guards no method of the modules in this file; that needs \
                 option (balsa_v1.method).webhook = {name:?}"
            )
        });
        closed.chain(unused).collect()
    }

    /// Methods that accept each other's requests, since no scheme signs the path.
    fn shared_webhooks(&self, methods: &[Method]) -> Vec<String> {
        let mut by_secret = BTreeMap::<_, (BTreeSet<_>, Vec<_>)>::new();
        for method in methods {
            let Some(name) = webhook_of(method) else { continue };
            let Some(webhook) = self.webhooks.iter().find(|it| it.name == name) else { continue };
            let (names, paths) = by_secret.entry(&webhook.secret_file).or_default();
            names.insert(format!("webhook:{name}"));
            paths.push(&method.path[1..]);
        }

        let shared = by_secret.into_values().filter(|(_, paths)| paths.len() > 1);
        let say = |(names, paths): (BTreeSet<_>, Vec<_>)| {
            format!(
                "{} accept the same secret, of {}, so a signed request for one can be replayed to \
                 another; give each method a [[webhook]] with its own secret",
                paths.join(" and "),
                Vec::from_iter(names).join(" and ")
            )
        };
        shared.map(say).collect()
    }
}
