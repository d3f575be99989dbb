//! Who may call what: rules, identities, TLS and listeners.

mod accidents;
mod advice;
mod closed;
mod issuers;
pub(crate) mod listeners;
mod pasted_secrets;
mod recovery;
pub(crate) mod rules;
pub(crate) mod tls;
mod webhooks;
