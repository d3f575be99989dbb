//! Reads the URLs, secrets and certificates of targets.
//!
//! A target with an unusable file has no endpoint, so its effects wait. With an old secret or none,
//! they would be refused and given up. Errors name the key and not the path, which may be a secret
//! that was pasted there.

use std::path::Path;
use std::sync::Arc;

use balsa_engine::wasm::embedded;
use balsa_replica::desired::Endpoints;
use balsa_replica::target::{Endpoint, OAuth2, Proxy, SECRET_BYTES_MIN, SigningKey, Url};
use balsa_tls::TargetTls;
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue};

use super::secret::{line, lines};
use crate::config::{Config, Target, is_loopback};
use crate::transport::descriptors::connections;

/// The endpoints of all targets. Those that have not changed are the same as `before`.
pub(super) fn read(config: &Config, before: &Endpoints) -> Endpoints {
    // Half of the files that the ports leave.
    let share = connections(8, usize::MAX) / config.targets.len().max(1);
    let read = |target: &Target| {
        let new = endpoint(target).map(|endpoint| {
            let endpoint = endpoint.with_key_header(target.key_header.clone());
            Arc::new(endpoint.with_connections(share).with_options(target.options()))
        });
        let same = before.get(&target.name).filter(|old| **old == new).cloned();
        (target.name.clone(), same.unwrap_or(new))
    };
    config.targets.iter().map(read).collect()
}

pub(super) fn problems(endpoints: &Endpoints) -> impl Iterator<Item = String> {
    endpoints.iter().filter_map(|(name, endpoint)| Some(problem(name, endpoint.as_ref().err()?)))
}

fn problem(target: &str, why: &str) -> String {
    format!("this node cannot send to the [[target]] {target:?}: {why}")
}

/// Fails for invalid files. Missing ones are only warnings: the nodes may have them.
pub(super) fn check(config: &Config) -> Result<Vec<String>, String> {
    let mut warnings = Vec::new();
    let is_listed = |name: &str| {
        ["*", embedded::NAME].contains(&name)
            || config.modules.iter().any(|module| module.name == name)
    };
    for target @ Target { name, .. } in &config.targets {
        if let Err(problem) = endpoint(target).map_err(|why| problem(name, &why)) {
            let Some(missing) = target.files().find(|path| !path.exists()) else {
                return Err(problem);
            };
            // The rest of the path may be a secret with slashes.
            let dir = missing.ancestors().find(|dir| dir.is_dir()).unwrap_or(Path::new("."));
            warnings
                .push(format!("{problem}; there is no such file in or below {}", dir.display()));
        }
        if exposes_secrets(target) {
            warnings.push(format!("the [[target]] {name:?} gets secrets without TLS; use https"));
        }
        warnings.extend(target.modules.iter().filter(|module| !is_listed(module)).map(|module| {
            format!(
                "the [[target]] {name:?} names {module:?}, but no [[module]] has this name; \
                 check the spelling, unless it is pushed"
            )
        }));
    }
    Ok(warnings)
}

fn exposes_secrets(target: &Target) -> bool {
    let is_exposed = |url: &Url| !url.has_tls() && !is_loopback(&url.origin());
    let unsent = target.signing_secret_file.iter().chain(&target.proxy_credentials_file);
    (target.files().count() > unsent.count() && url(target).is_ok_and(|url| is_exposed(&url)))
        || target.oauth2.as_ref().is_some_and(|oauth2| is_exposed(&oauth2.token_url))
}

fn endpoint(target: &Target) -> Result<Endpoint, String> {
    let (url, mut headers) = (url(target)?, HeaderMap::new());
    if let Some(path) = &target.bearer_file {
        let value = bearer(path).map_err(|why| format!("its `bearer_file` {why}"))?;
        headers.insert(AUTHORIZATION, value);
    }
    for (name, path) in &target.header_files {
        let value = header(name, path).and_then(|text| value(&text));
        headers.insert(name, value.map_err(|why| format!("its file for {name} {why}"))?);
    }
    let (ca, pair) = (target.ca.as_deref(), target.cert.as_deref().zip(target.key.as_deref()));
    if !url.has_tls() && (ca.is_some() || pair.is_some()) {
        return Err("`ca`, `cert` and `key` need a URL with https".into());
    }
    let tls = url.has_tls().then(|| TargetTls::load(ca, pair)).transpose();
    let tls = tls.map_err(|error| without_paths(target, error.to_string()))?;
    let keys = target.signing_secret_file.as_deref().map(signing_keys).transpose();
    let keys = keys.map_err(|why| format!("its `signing_secret_file` {why}"))?;
    let credentials = target.proxy_credentials_file.as_deref().map(credentials).transpose();
    let credentials = credentials.map_err(|why| format!("its `proxy_credentials_file` {why}"))?;
    Ok(Endpoint::new(url, target.url_file.is_some(), headers, tls)
        .with_signing_keys(keys.unwrap_or_default())
        .with_proxy(target.proxy.clone().map(|url| Proxy { url, credentials }))
        .with_oauth2(oauth2(target)?))
}

fn oauth2(target: &Target) -> Result<Option<OAuth2>, String> {
    let Some(own) = target.oauth2.clone() else { return Ok(None) };
    let secret = client_secret(&own.client_secret_file)
        .map_err(|why| format!("its `client_secret_file` {why}"))?;
    if own.ca.is_some() && !own.token_url.has_tls() {
        return Err("`oauth2.ca` needs a `token_url` with https".into());
    }
    let pair = target.cert.as_deref().zip(target.key.as_deref());
    let tls = own.token_url.has_tls().then(|| TargetTls::load(own.ca.as_deref(), pair)).transpose();
    Ok(Some(OAuth2 {
        url: own.token_url,
        tls: tls.map_err(|error| without_paths(target, error.to_string()))?,
        id: own.client_id,
        secret,
        is_in_body: own.is_in_body,
        parameters: own.parameters,
    }))
}

fn client_secret(path: &Path) -> Result<String, String> {
    let secret = line(path)?;
    let is_named = |name| secret.to_lowercase().contains(name);
    if ["secret=", "secret =", "secret: ", "secret\":"].into_iter().any(is_named) {
        Err("must have only the secret, without its name".into())
    } else if !secret.chars().all(|c| c.is_ascii_graphic() || c == ' ') {
        Err("has a character that is not printable ASCII".into())
    } else if secret.len() < SECRET_BYTES_MIN {
        Err(format!("has fewer than {SECRET_BYTES_MIN} characters"))
    } else {
        Ok(secret)
    }
}

fn signing_keys(path: &Path) -> Result<Vec<SigningKey>, String> {
    let lines = lines(path)?;
    // `base64` and `openssl rand` wrap a long secret.
    if lines.iter().skip(1).any(|line| !line.starts_with("whsec_")) {
        return Err("has a further line without `whsec_`; a secret must not be wrapped".into());
    }
    Ok(lines.iter().map(|line| line.parse()).collect::<Result<_, &str>>()?)
}

fn credentials(path: &Path) -> Result<String, String> {
    let both = Some(line(path)?).filter(|both| both.contains(':') && !both.contains("://"));
    both.ok_or_else(|| "must have USER:PASSWORD".into())
}

fn without_paths(Target { ca, cert, key, oauth2, .. }: &Target, error: String) -> String {
    let token_ca = oauth2.as_ref().and_then(|it| it.ca.clone());
    let files = [(ca, "its `ca`"), (cert, "its `cert`"), (key, "its `key`")].into_iter();
    let files = files.chain([(&token_ca, "its `oauth2.ca`")]);
    let mut files: Vec<_> =
        files.filter_map(|(path, key)| Some((path.as_ref()?.to_str()?, key))).collect();
    // One path can be the start of another.
    files.sort_by_key(|(path, _)| std::cmp::Reverse(path.len()));
    files.into_iter().fold(error, |error, (path, key)| error.replacen(path, key, 1))
}

fn url(target: &Target) -> Result<Url, String> {
    let Some(path) = &target.url_file else {
        return Ok(target.url.clone().expect("a valid target has `url` or `url_file`"));
    };
    line(path)
        .and_then(|text| Ok(text.parse::<Url>()?))
        .map_err(|why| format!("its `url_file` {why}"))
}

pub(super) fn bearer(path: &Path) -> Result<HeaderValue, String> {
    let text = header(&AUTHORIZATION, path)?;
    let token = without(&text, "bearer ");
    let is_variable = token
        .trim_end_matches('=')
        .split_once('=')
        .is_some_and(|(name, _)| name.chars().all(|c| c.is_ascii_uppercase() || c == '_'));
    if is_variable || token.contains([' ', '"']) || token.eq_ignore_ascii_case("bearer") {
        return Err(
            "must have only the token; a target's `header_files` can set any `authorization`"
                .into(),
        );
    }
    value(&format!("Bearer {token}"))
}

/// The value of a header, which may have been copied with its name.
fn header(name: &HeaderName, path: &Path) -> Result<String, String> {
    Ok(without(&line(path)?, &format!("{name}: ")).to_owned())
}

fn value(text: &str) -> Result<HeaderValue, String> {
    let value = text.parse().ok().filter(|_| text.is_ascii());
    let value = value.ok_or("has a character that is not printable ASCII")?;
    if text.split_once(' ').map_or(text, |(_, secret)| secret).len() < SECRET_BYTES_MIN {
        return Err(format!(
            "has fewer than {SECRET_BYTES_MIN} characters, too few to be blanked in answers; if it \
             is no secret, let the module send it"
        ));
    }
    Ok(value)
}

fn without<'a>(text: &'a str, prefix: &str) -> &'a str {
    match text.split_at_checked(prefix.len()) {
        Some((start, rest)) if start.eq_ignore_ascii_case(prefix) => rest.trim_start(),
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use balsa_protocol::text;

    use super::*;

    fn token(bytes: impl AsRef<[u8]>) -> Result<HeaderValue, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, bytes).unwrap();
        bearer(file.path())
    }

    #[test]
    fn a_token_is_read_as_people_save_it() {
        for text in [
            "AB/cd+e==",
            "\n\t AB/cd+e==\u{a0}\n\n",
            "\"AB/cd+e==\" \n",
            "'AB/cd+e=='",
            "bearer  AB/cd+e==\n",
            "Authorization: Bearer AB/cd+e==\n",
        ] {
            for bytes in text::saved_forms(text) {
                assert_eq!(token(bytes).unwrap(), "Bearer AB/cd+e==", "{text:?}");
            }
        }
    }

    #[test]
    fn a_file_without_a_valid_token_is_refused_and_not_quoted() {
        for (text, expected) in [
            (" \n", "is empty"),
            ("1234567", "fewer than 8 characters"),
            ("Bearer \n", "only the token"),
            ("# for mail\nsecret", "more than one line"),
            ("MAIL_TOKEN=secret", "only the token"),
            ("{\"token\":\"secret\"}", "only the token"),
            ("“secret”", "not printable ASCII"),
            ("secret\x01", "not printable ASCII"),
            ("secret\0", "it has zero bytes"),
            (&"secret".repeat(10_000), "at most 32 KiB"),
        ] {
            let error = token(text).unwrap_err();
            assert!(error.contains(expected) && !error.contains(text), "{error}");
        }
    }

    #[test]
    fn the_secrets_of_providers_are_read_as_people_save_them_or_refused() {
        let dir = tempfile::tempdir().unwrap();
        let text = format!(
            "[[target]]\nname = 'mail'\nmodules = ['*']\nurl = 'http://localhost'\n\
             proxy = 'http://localhost:1/'\nproxy_credentials_file = '{0}/proxy'\n\
             signing_secret_file = '{0}/signing'\n[target.oauth2]\nclient_id = 'a'\n\
             token_url = 'http://login.invalid'\nclient_secret_file = '{0}/client'",
            dir.path().display()
        );
        let config = crate::config::Source::default().parse(&text).unwrap();
        let save = |name, bytes: &[u8]| fs::write(dir.path().join(name), bytes).unwrap();
        let key = "HUSH".repeat(8);
        let (keys, wrapped) = (format!("{key}\nwhsec_{key}AA"), format!("whsec_{key}\n{key}"));
        let files = [
            ("proxy", "me:HUSH:ä", ["HUSH", "http://me:HUSH@localhost", "me\nHUSH"]),
            ("client", "HUSH~a+b=", ["HUSH", "CLIENT_SECRET=HUSH", "“HUSHHUSH”"]),
            ("signing", &keys, ["whsec_HUSH", "KEY=whsec_HUSH", &wrapped]),
        ];
        files.iter().for_each(|(name, good, _)| save(*name, good.as_bytes()));
        let expected = endpoint(&config.targets[0]).unwrap();
        assert!(check(&config).unwrap()[0].contains("without TLS"));
        for (name, good, bad) in files {
            for text in bad {
                save(name, text.as_bytes());
                let error = check(&config).unwrap_err();
                assert!(error.contains(&format!("`{name}_")) && !error.contains("HUSH"), "{error}");
            }
            for bytes in text::saved_forms(&format!("\"{}\" \n", good.replace('\n', "\"\n\n\""))) {
                save(name, &bytes);
                assert_eq!(endpoint(&config.targets[0]).unwrap(), expected);
            }
        }
    }

    #[test]
    fn warnings_name_the_directory_of_a_missing_file_and_an_unlisted_module() {
        let dir = tempfile::tempdir().unwrap();
        let dir = dir.path().display();
        let text = format!(
            "[[target]]\nname = 'mail'\nmodules = ['shpo']\nurl = 'http://localhost'\n\
             bearer_file = '{dir}/pasted/secret'"
        );
        let said = check(&crate::config::Source::default().parse(&text).unwrap()).unwrap();
        assert!(said[0].ends_with(&format!("below {dir}")) && !said[0].contains("pasted"));
        assert!(said[1].contains("shpo") && said[1].ends_with("unless it is pushed"));
    }

    #[test]
    fn a_value_that_is_pasted_in_place_of_its_file_is_not_quoted() {
        let mail = "[[target]]\nname = 'mail'\nmodules = ['*']\nurl = 'https://localhost'\n";
        for (key, more) in [("bearer_file", ""), ("ca", ""), ("cert", "key = 'LS0t'")] {
            let text = format!("{mail}{key} = 'LS0tLS1C'\n{more}");
            let said =
                check(&crate::config::Source::default().parse(&text).unwrap()).unwrap().concat();
            assert!(said.contains(&format!("its `{key}`")) && !said.contains("LS"), "{said}");
        }
    }
}
