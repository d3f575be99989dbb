//! Finds a user's password. It is never an argument, because other users can read those.

use std::env::{self, VarError};
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use console::Term;

use crate::proto::etcdserverpb::AuthenticateRequest;

/// `side` is `from` or `to`, as in the flags.
pub(crate) fn login(
    side: &str,
    user: Option<String>,
    file: Option<PathBuf>,
) -> Result<Option<AuthenticateRequest>> {
    let Some(name) = user else { return Ok(None) };
    let variable = format!("BALSA_ETCD_{}_PASSWORD", side.to_uppercase());
    let remedy = format!("pass --{side}-password-file, or set {variable}");
    let password = match (file, env::var(&variable)) {
        (Some(file), _) => fs::read_to_string(&file)
            .with_context(|| format!("cannot read {}", file.display()))?
            .trim_end_matches(['\r', '\n'])
            .to_owned(),
        (None, Ok(password)) => password,
        (None, Err(VarError::NotUnicode(_))) => bail!("{variable} is not UTF-8"),
        (None, Err(VarError::NotPresent)) => {
            // etcdctl takes NAME:PASSWORD.
            ensure!(!name.contains(':'), "--{side}-user takes only a name: {remedy}");
            let terminal = Term::stderr();
            ensure!(terminal.is_term(), "--{side}-user needs a password: {remedy}");
            terminal.write_str(&format!("Password of --{side}-user {name}: "))?;
            terminal.read_secure_line().context("cannot read the password")?
        }
    };
    ensure!(!password.is_empty(), "the password of --{side}-user is empty");
    Ok(Some(AuthenticateRequest { name, password }))
}
