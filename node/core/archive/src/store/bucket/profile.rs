//! The profiles in `~/.aws`, which `object_store` does not read. Variables come first.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;

use balsa_protocol::text;

use super::Variables;
use crate::store::{Error, Result};

/// Ways to get credentials that only the tools of AWS know.
const INDIRECT: [&str; 5] =
    ["role_arn", "sso_session", "sso_start_url", "login_session", "credential_process"];

/// Adds what the chosen profile has, and the variables lack.
pub(super) fn apply(variables: &mut Variables) -> Result<()> {
    let name = variables.get("AWS_PROFILE").unwrap_or("default").to_owned();
    let mut profile = section(&read(variables, "AWS_CONFIG_FILE", "config")?, &name);
    profile.extend(section(&read(variables, "AWS_SHARED_CREDENTIALS_FILE", "credentials")?, &name));
    if profile.is_empty() && name != "default" {
        return Err(Error::unusable(format!("the profile {name:?} of AWS_PROFILE is not found")));
    }
    variables.set_default("AWS_REGION", profile.get("region"));
    variables.set_default("AWS_CA_BUNDLE", profile.get("ca_bundle"));
    // Ignoring it would send the data to Amazon instead of the server that it names.
    if profile.contains_key("services")
        && !variables.has_any(&["AWS_ENDPOINT_URL", "AWS_ENDPOINT_URL_S3"])
    {
        let why = format!("`services` of the profile {name:?} is not read: set AWS_ENDPOINT_URL");
        return Err(Error::unusable(why));
    }
    variables.set_default("AWS_ENDPOINT_URL", profile.get("endpoint_url"));

    let own = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_WEB_IDENTITY_TOKEN_FILE"];
    if variables.has_any(&own) {
        return Ok(());
    }
    if let Some(key) = INDIRECT.into_iter().find(|key| profile.contains_key(*key)) {
        return Err(Error::unusable(format!(
            "`{key}` of the profile {name:?} is not supported: set the variables that `aws \
             configure export-credentials --format env` prints"
        )));
    }
    for key in ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"] {
        variables.set_default(&key.to_ascii_uppercase(), profile.get(key));
    }
    Ok(())
}

fn read(variables: &Variables, variable: &str, usual: &str) -> Result<String> {
    let Some(path) = variables.get(variable) else {
        // A service may have no home, or be locked out of it.
        let path = variables.get("HOME").map(|home| format!("{home}/.aws/{usual}"));
        let bytes = path.and_then(|path| fs::read(path).ok()).unwrap_or_default();
        return Ok(text::decode_lossy(&bytes).into());
    };
    match text::read(path.as_ref()) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(String::new()),
        read => read.map_err(|error| Error::unusable(format!("cannot read {variable}: {error}"))),
    }
}

fn section(text: &str, profile: &str) -> BTreeMap<String, String> {
    let (mut settings, mut is_inside) = (BTreeMap::new(), false);
    for line in text.lines().map(str::trim) {
        if let Some((title, _)) = line.strip_prefix('[').and_then(|it| it.split_once(']')) {
            let title = title.trim();
            let name = title.strip_prefix("profile ").unwrap_or(title);
            is_inside = name.trim().trim_matches('"') == profile;
        } else if is_inside
            && !line.starts_with(['#', ';'])
            && let Some((key, value)) = line.split_once(['=', ':'])
            && !value.is_empty()
        {
            let value = value.split_once(" #").map_or(value, |(value, _comment)| value);
            settings.insert(key.trim().to_ascii_lowercase(), value.trim().into());
        }
    }
    settings
}
