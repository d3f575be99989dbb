//! No setting in the release's reference is gone, from a file or from the environment.

use std::fs;
use std::path::Path;

use balsa_archive::seal::Keys;
use serde_json::Value;

use super::{Release, SERVER_SOURCE, Surface, assert_none_is_gone, current};
use crate::harness::{program_at, run};

const PASSWORD_HASH: &str = "pbkdf2-sha256:600000:852ccf01edf7c1c2dde99e927d86035e:0db74d65f6ae78348370b28b098d1761abc6bc758e5b43502daec6c161284164";
/// Some keys exclude each other. Each of these lists is left out of one file, and no key of all.
const LEFT_OUT: [&str; 4] = [
    "allow.issuer allow.subjects allow.claim allow.values allow.roles_from issuer.discovery \
     issuer.jwks_url issuer.ca issuer.bearer_file issuer.refresh_ms issuer.keep_ms \
     target.url_file target.oauth2 module.url module.sha256 module.bearer_file allow.scopes",
    "allow.who allow.claim allow.values issuer.jwks issuer.jwks_url target.url module.url \
     module.sha256 module.bearer_file target.bearer_file allow.scopes",
    "allow.who allow.subjects issuer.jwks issuer.discovery target.url target.oauth2 module.path \
     allow.scopes",
    "allow.who allow.subjects allow.claim allow.values issuer.jwks issuer.discovery target.url \
     target.oauth2 module.path",
];

/// The reference as a file that sets every key, including those that it shows in comments.
fn every_key(release: &Release) -> toml::Table {
    let is_toml = |line: &&str| {
        let key = line.split_once(" = ").map(|(key, _)| key);
        line.starts_with('[') && line.ends_with(']') || key.is_some_and(|key| !key.contains(' '))
    };
    let reference = release.text(&format!("{SERVER_SOURCE}/config/defaults.toml"));
    // A long list continues on an indented line.
    let reference = reference.replace(",\n#  ", ",");
    let lines = reference.lines().map(|line| line.strip_prefix("# ").unwrap_or(line));
    let text: String = lines.filter(is_toml).map(|line| format!("{line}\n")).collect();
    let text = text.replace("age1...", &Keys::generate().1.to_string());
    let text = text.replace("pbkdf2-sha256:...", PASSWORD_HASH);
    // It abbreviates a hash of 64 digits to four.
    text.replace("...\"", &format!("{}\"", "0".repeat(60))).parse().unwrap()
}

/// The file without these keys.
fn without(left_out: &str, all: &toml::Table) -> String {
    let has = |list: &str, name: &str| list.split(' ').any(|listed| listed == name);
    let mut file = all.clone();
    for (section, tables) in &mut file {
        let Some(table) = tables.get_mut(0).and_then(toml::Value::as_table_mut) else { continue };
        table.retain(|key, _| !has(left_out, &format!("{section}.{key}")));
    }
    file.to_string()
}

/// Each setting with its value, as `balsa config show` reads this file and these variables.
async fn shown(binary: &Path, dir: &Path, file: &str, variables: &[(String, String)]) -> Surface {
    fs::write(dir.join("balsa.toml"), file).unwrap();
    let mut command = program_at(binary);
    command.args(["-o", "json", "config", "show", "balsa.toml"]).current_dir(dir);
    command.envs(variables.iter().cloned());
    let shown = run(command).await.json();
    let mut surface = Surface::new();
    for (section, keys) in shown["settings"].as_object().unwrap() {
        let tables = keys.as_array().map_or(std::slice::from_ref(keys), Vec::as_slice);
        let keys = tables.iter().filter_map(Value::as_object).flatten();
        surface.extend(keys.map(|(key, value)| format!("{section}.{key} = {value}")));
    }
    surface
}

#[tokio::test]
async fn no_setting_is_gone() {
    let Some(release) = Release::newest() else { return };
    let (dir, all) = (tempfile::tempdir().unwrap(), every_key(&release));
    for file in LEFT_OUT.map(|keys| without(keys, &all)) {
        let released = shown(&release.binary, dir.path(), &file, &[]).await;
        let present = shown(current(), dir.path(), &file, &[]).await;
        assert_none_is_gone(&released, &present, "module.allow_breaking = false");
    }

    let mut variables = Vec::new();
    for (section, keys) in all {
        // Sections that can be repeated, and lists, have no variables.
        for (key, value) in keys.as_table().into_iter().flatten().filter(|it| !it.1.is_array()) {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            variables.push((format!("BALSA_{section}__{key}").to_uppercase(), value));
        }
    }
    let released = shown(&release.binary, dir.path(), "", &variables).await;
    let present = shown(current(), dir.path(), "", &variables).await;
    assert_none_is_gone(&released, &present, "tls.dir = \"/etc/balsa/tls\"");
}
