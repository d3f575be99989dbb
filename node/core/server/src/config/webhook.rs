//! `[[webhook]]`: a sender of signed requests.

use std::path::{Path, PathBuf};

use serde::Deserialize;

use super::{beside, target};

/// `[[webhook]]`
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Webhook {
    /// As in the option `webhook` of methods.
    #[serde(deserialize_with = "target::name")]
    pub(crate) name: String,
    pub(crate) scheme: Scheme,
    /// It has a secret on each line.
    pub(crate) secret_file: PathBuf,
}

/// How a sender signs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Scheme {
    Standard,
    Stripe,
    GitHub,
}

/// Lets paths start from the directory of `file`.
pub(super) fn resolve(webhooks: &mut [Webhook], file: Option<&Path>) {
    for webhook in webhooks {
        webhook.secret_file = beside(file, &webhook.secret_file);
    }
}
