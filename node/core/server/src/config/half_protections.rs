//! Configurations that look protected, and are not.
//!
//! No new cluster begins with such a configuration, and a node rejects the part of an edit that
//! introduces one. A cluster that already has one must keep serving, so its nodes only warn.

use std::collections::{BTreeMap, BTreeSet};

use balsa_protocol::command as pb;
use balsa_tls::Mode;
use serde::{Deserialize, Serialize};

use super::{Config, name_of, qualified};

const WITHOUT_RULES: &str = "there is a [[token]], [[user]], [[issuer]] or tls.clients_ca, but no \
    [[allow]], so no credential makes a difference, and an open cluster admits callers without \
    one; add an [[allow]] for each caller (docs/operating/access.md)";

/// The name of each issuer, by its URL.
type Names = BTreeMap<String, Option<String>>;

/// What a node remembers of the last configuration that it has accepted, also over a restart.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Accepted {
    /// Whether it had credentials or rules. A cluster that loses its rules admits nobody.
    has_guards: bool,
    issuers: Names,
}

impl Accepted {
    pub(crate) fn of(config: &Config) -> Self {
        let has_guards = config.has_credentials() || config.policy.is_restricted();
        Self { has_guards, issuers: config.names_of_issuers() }
    }

    /// Removes the half protections that are new in `config`, and says why.
    pub(crate) fn screen(&self, config: &mut Config) -> Vec<String> {
        let mut rejected = Vec::new();
        if config.has_credentials_without_rules() && !self.has_guards {
            rejected.push(format!("the new credentials are rejected: {WITHOUT_RULES}"));
            config.remove_credentials();
        }

        for (name, urls) in config.shared_names() {
            let is_new = |url: &String| urls.contains(url) && self.issuers.get(url) != Some(&name);
            for url in urls.iter().filter(|url| is_new(url)) {
                let why = shared_in_words(name.as_deref(), &urls);
                rejected.push(format!("the [[issuer]] {url} is rejected: {why}"));
            }
            config.issuers.retain(|issuer| !is_new(&issuer.url));
        }
        rejected
    }
}

impl Config {
    /// Why no new cluster may begin with this configuration.
    pub fn half_protections(&self) -> Vec<String> {
        let without_rules = self.has_credentials_without_rules().then(|| WITHOUT_RULES.to_owned());
        let shared = self.shared_names().into_iter();
        let shared = shared.map(|(name, urls)| shared_in_words(name.as_deref(), &urls));
        without_rules.into_iter().chain(shared).chain(self.unguarded_port()).collect()
    }

    fn has_credentials(&self) -> bool {
        let has_ca = self.tls.clients_ca.is_some() && self.tls.clients != Mode::Off;
        has_ca || !self.policy.pb().tokens.is_empty() || !self.issuers.is_empty()
    }

    fn has_credentials_without_rules(&self) -> bool {
        self.has_credentials() && !self.policy.is_restricted()
    }

    fn remove_credentials(&mut self) {
        self.policy = pb::Policy { tokens: Vec::new(), ..self.policy.pb().clone() }.into();
        self.issuers.clear();
        if self.tls.clients_ca.take().is_some() {
            // The port keeps its mode, which may have to do without the rejected certificate.
            self.tls.has_clients = false;
        }
    }

    fn names_of_issuers(&self) -> Names {
        let name = |url| name_of(&self.issuers, url).map(str::to_owned);
        self.issuers.iter().map(|issuer| (issuer.url.clone(), name(&issuer.url))).collect()
    }

    /// The URLs of the issuers whose users have the same names, by the issuers' common name.
    fn shared_names(&self) -> BTreeMap<Option<String>, BTreeSet<String>> {
        let mut urls = BTreeMap::<_, BTreeSet<_>>::new();
        for (url, name) in self.names_of_issuers() {
            urls.entry(name).or_default().insert(url);
        }
        urls.retain(|_, urls| urls.len() > 1);
        urls
    }

    /// A port that others can reach, and that a new cluster would leave open without being told to.
    fn unguarded_port(&self) -> Option<String> {
        let (tls, node) = (&self.tls, &self.node);
        let has_peers = tls.has_peers && (tls.peers != Mode::Optional || self.begins_closed());
        let ports =
            [("clients", tls.has_clients, node.client_addr), ("peers", has_peers, node.peer_addr)];
        let mut ports = ports.into_iter().filter(|_| tls.has_mode);
        let (key, _, addr) = ports.find(|(_, is_set, addr)| !is_set && !addr.ip().is_loopback())?;
        Some(format!(
            "others can reach {addr}, and nothing guards that port of a new cluster: set tls.{key} \
             to \"required\", or to \"off\" if a firewall restricts the port"
        ))
    }
}

fn shared_in_words(name: Option<&str>, urls: &BTreeSet<String>) -> String {
    format!(
        "the issuers {} share the callers jwt:{}, so modules take users with the same subject for \
         one; give each [[issuer]] its own `name`, but leave the one whose callers modules have \
         stored as it is",
        Vec::from_iter(urls.iter().map(String::as_str)).join(" and "),
        qualified(name, "SUBJECT")
    )
}
