//! No setting in the release's reference is gone, from a file or from the environment.

use std::fs;
use std::path::Path;

use serde_json::Value;

use super::{Release, Surface, assert_none_is_gone, current};
use crate::harness::{program_at, run};

/// The reference as a file that sets every key, including those that it shows in comments.
fn every_key(release: &Release) -> String {
    let is_toml = |line: &&str| {
        let key = line.split_once(" = ").map(|(key, _)| key);
        line.starts_with('[') && line.ends_with(']') || key.is_some_and(|key| !key.contains(' '))
    };
    let reference = release.text("node/server/src/config/defaults.toml");
    let lines = reference.lines().map(|line| line.strip_prefix("# ").unwrap_or(line));
    let text: String = lines.filter(is_toml).map(|line| format!("{line}\n")).collect();
    // It abbreviates a hash of 64 digits to four.
    text.replace("...\"", &format!("{}\"", "0".repeat(60)))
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
    let (dir, file) = (tempfile::tempdir().unwrap(), every_key(&release));
    let released = shown(&release.binary, dir.path(), &file, &[]).await;
    let present = shown(current(), dir.path(), &file, &[]).await;
    assert_none_is_gone(&released, &present, "module.allow_breaking = false");

    let mut variables = Vec::new();
    for (section, keys) in file.parse::<toml::Table>().unwrap() {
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
