//! Kubernetes' ServiceAccounts as callers, where `balsa.toml` has no `[[issuer]]` for them.

use super::Verified;
use crate::config::Issuer;

/// The ServiceAccount that a token is for.
#[derive(Clone, Copy)]
pub(super) struct Account<'a> {
    name: &'a str,
    /// `None` for the nodes' own namespace, so that rules and stored names can move with a backup.
    namespace: Option<&'a str>,
}

impl<'a> Account<'a> {
    /// `None` for the token of an issuer in `balsa.toml`.
    pub(super) fn of<'b>(
        token: &'a Verified,
        mut issuers: impl Iterator<Item = &'b Issuer>,
    ) -> Option<Self> {
        let own = issuers.find(|issuer| issuer.url == token.issuer)?.namespace.as_ref()?;
        let account = token.subject.strip_prefix("system:serviceaccount:")?;
        let (namespace, name) = account.split_once(':')?;
        Some(Self { name, namespace: Some(namespace).filter(|it| it != own) })
    }

    pub(super) fn is_insider(self) -> bool {
        self.namespace.is_none()
    }

    pub(super) fn caller(self) -> String {
        match self.namespace {
            None => format!("serviceaccount:{}", self.name),
            Some(namespace) => format!("serviceaccount:{namespace}/{}", self.name),
        }
    }
}
