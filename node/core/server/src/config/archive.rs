//! `[archive]`

use std::path::{Path, absolute};
use std::time::Duration;

use balsa_archive::seal::{Recipient, Seal};
use balsa_archive::store::Place;
use balsa_replica::desired::Archive;
use serde::de::Error;
use serde::{Deserialize, Deserializer};

use super::secrets::PRIVATE_KEY;
use super::settings::DEFAULT;
use super::value::number;
use super::{Config, Settings, beside, one_or_more};

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Section {
    #[serde(default, deserialize_with = "place")]
    url: Option<Place>,
    #[serde(default, deserialize_with = "recipients")]
    encrypt_to: Vec<Recipient>,
    #[serde(deserialize_with = "number::<60_000, 31_536_000_000, _, _>")]
    every_ms: u64,
    /// At least an hour, so that a number of days or seconds does not delete the archive.
    #[serde(deserialize_with = "number::<3_600_000, 3_153_600_000_000, _, _>")]
    keep_ms: u64,
}

impl Section {
    pub(super) fn resolve(self, settings: &Settings) -> Option<Archive> {
        let mut place = self.url?;
        if let Place::Directory(dir) = &mut place {
            let origin = Path::new(settings.origin("archive", "url"));
            let path = beside(settings.source.path.as_deref().filter(|it| *it == origin), dir);
            *dir = absolute(&path).unwrap_or(path);
        }
        let [every, keep] = [self.every_ms, self.keep_ms].map(Duration::from_millis);
        Some(Archive { place, encrypt_to: self.encrypt_to, every, keep })
    }
}

impl Config {
    pub(super) fn archive_warning(&self) -> Option<String> {
        let Some(archive) = &self.archive else {
            let mut keys = self.settings.values.get("archive")?.as_table()?.keys();
            let is_set = keys.any(|key| self.settings.origin("archive", key) != DEFAULT);
            return is_set.then(|| "[archive] has no `url`, so nothing is archived".into());
        };
        let is_inside = archive.place.path()?.starts_with(absolute(&self.node.data_dir).ok()?);
        is_inside.then(|| "archive.url is in node.data_dir, and would be lost with it".into())
    }
}

fn refuse_private_key<E: Error>(text: &str) -> Result<(), E> {
    match text.to_ascii_uppercase().contains(PRIVATE_KEY) {
        true => Err(E::custom(
            "this is a private key, which nodes must not have; `encrypt_to` takes the public one, \
             which `age-keygen -y FILE` prints",
        )),
        false => Ok(()),
    }
}

fn place<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Place>, D::Error> {
    let text = String::deserialize(from)?;
    refuse_private_key(&text)?;
    if text.is_empty() || text == "-" || text.trim() != text || text.contains(['{', '}']) {
        return Err(D::Error::custom(
            "use one URL or directory for all nodes, such as \"s3://bucket/balsa\", without \
             templates and surrounding spaces",
        ));
    }
    Place::parse(&text).map(Some).map_err(D::Error::custom)
}

/// A list, or one text with commas, as in a variable.
fn recipients<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<Recipient>, D::Error> {
    let expected = |_| D::Error::custom("expected a list of public keys, such as [\"age1...\"]");
    let texts = one_or_more(from).map_err(expected)?;
    let parse = |text: &str| {
        refuse_private_key(text)?;
        text.trim().parse().map_err(D::Error::custom)
    };
    let keys = texts.iter().flat_map(|text| text.split(',')).map(parse);
    let keys = keys.collect::<Result<Vec<_>, D::Error>>()?;
    // Post-quantum keys do not mix with others.
    Seal::to(keys.clone()).begin().map_err(D::Error::custom)?;
    Ok(keys)
}

#[cfg(test)]
mod tests {
    use balsa_archive::seal::Keys;

    use super::*;
    use crate::config::Source;

    fn load(text: &str, env: &[(&str, &str)]) -> Result<Config, String> {
        let env = env.iter().map(|(key, it)| (format!("BALSA_ARCHIVE__{key}"), it.to_string()));
        let path = Some("/etc/balsa/balsa.toml".into());
        let source = Source { path, env: env.collect(), ..Source::default() };
        source.parse(&format!("[archive]\n{text}")).map_err(|error| error.to_string())
    }

    #[test]
    fn the_file_or_variables_set_an_archive_without_a_restart() {
        let (none, file) = (load("", &[]).unwrap(), load("url = 'old'", &[]).unwrap());
        assert!(none.archive.is_none() && none.warnings().is_empty());
        assert!(none.settings.restart_for(&file.settings).is_empty());
        assert_eq!(file.archive.unwrap().place, Place::Directory("/etc/balsa/old".into()));
        let keys = [Keys::generate().1, Keys::generate().1];
        let env = [("URL", "s3://bucket/a"), ("ENCRYPT_TO", &format!("{}, {}", keys[0], keys[1]))];
        assert_eq!(load("", &env).unwrap().archive.unwrap().encrypt_to, keys);
        assert!(load("", &env[1..]).unwrap().warnings()[0].contains("has no `url`"));
        let inside = load("url = '/data/a'\n[node]\ndata_dir = '/data'", &[]).unwrap();
        assert!(inside.warnings()[0].contains("would be lost"));
    }

    #[test]
    fn mistakes_are_named_and_no_secret_is_repeated() {
        let key = "AGE-SECRET-KEY-1HIDDEN";
        for (text, why) in [
            ("url = 'ftp://host/a'", "s3://"),
            ("url = 's3://id:HIDDEN@bucket/a'", ":2: url"),
            ("url = ''", "one URL or directory"),
            ("url = '/mnt/{name}'", "one URL or directory"),
            ("url = 'KEY'", "a private key"),
            ("keep_ms = 604800", "must be 3600000 to"),
            ("encrypt_to = ['']", ":2: encrypt_to"),
            ("encrypt_to = ['KEY']", "a private key"),
            ("encrypt_to = [\n'KEY',\n]", "a private key"),
            ("encrypt_to = [KEY]", ":2: encrypt_to"),
            ("KEY", ":2: "),
            ("secret_access_key = 'HIDDEN'", "unknown field"),
            ("[log]\nencrypt_to = ['KEY']", "unknown field"),
        ] {
            let error = load(&text.replace("KEY", key), &[]).unwrap_err();
            assert!(error.contains(why) && !error.contains("HIDDEN"), "{text}: {error}");
        }
        for secret in [key, "s3://id:HIDDEN@bucket/a", "az://a/b?sig=HIDDEN"] {
            let file = Source::default().parse(&format!("archive = '{secret}'")).unwrap_err();
            for error in [file.to_string(), load("", &[("KEEP_MS", secret)]).unwrap_err()] {
                assert!(!error.contains("HIDDEN"), "{error}");
            }
        }
        let error = load("", &[("ENCRYPT_TO", key)]).unwrap_err();
        assert!(error.contains("a private key") && !error.contains("HIDDEN"), "{error}");
    }
}
