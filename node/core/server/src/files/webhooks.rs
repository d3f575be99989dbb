//! Reads the secrets of webhooks' senders.
//!
//! A sender with an unusable file is left out, so its requests are refused. Errors do not name the
//! path, which may be a secret that was pasted there.

use super::secret;
use crate::api::{Sender, Senders};
use crate::config::{Config, Webhook};

/// Replaces all senders, and returns the problems with those that are left out.
pub(super) fn load(config: &Config, senders: &Senders) -> Vec<String> {
    let mut problems = Vec::new();
    let usable = |webhook| read(webhook, config).map_err(|why| problems.push(why)).ok();
    senders.set(config.webhooks.iter().filter_map(usable).collect());
    problems.dedup();
    problems
}

/// Fails for invalid files. Missing ones are only warnings: the nodes may have them.
pub(super) fn check(config: &Config) -> Result<Vec<String>, String> {
    let problems = config.webhooks.iter().filter_map(|webhook| {
        let problem = read(webhook, config).err()?;
        Some(if webhook.secret_file.exists() { Err(problem) } else { Ok(problem) })
    });
    problems.collect()
}

fn read(
    Webhook { name, scheme, secret_file }: &Webhook,
    config: &Config,
) -> Result<Sender, String> {
    let problem = |why| format!("this node refuses requests of the [[webhook]] {name:?}: {why}");
    // Not an error of the whole file, with which the node would keep revoked senders.
    if config.webhooks.iter().filter(|other| other.name == *name).count() > 1 {
        return Err(problem("two have this name; put both secrets into one file".to_owned()));
    }
    let sender = secret::lines(secret_file).and_then(|lines| Sender::new(name, *scheme, &lines));
    sender.map_err(|why| problem(format!("its `secret_file` {why}")))
}
