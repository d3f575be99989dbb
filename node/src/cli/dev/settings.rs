//! A project's `balsa.dev.toml`: made-up users, the module's settings, and sections for the node.
//!
//! With that file, the node runs with a configuration that is merged from it and the node's own:
//!
//! ```text
//! .balsa-dev/
//!   balsa.toml     the node's own, as with `balsa up`
//!   merged.toml    what the node reads
//!   ann.token      random, so that no other cluster accepts it, and no foreign page knows it
//!   users.json     the users' claims, for the node
//!   listed/        a module with settings, and its `[[module]]`; `--fresh` removes it
//! ```

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use balsa_client::endpoint::DEV_DIRECTORY;
use balsa_engine::wasm::embedded;
use balsa_project::replace;
use balsa_protocol::ids::hex;
use balsa_protocol::text;
use balsa_server::config::{self, Source};
use serde_json::json;
use toml::{Table, Value, toml};

use super::page::Tokens;
use crate::common::{Error, file_error};

pub(super) const FILE: &str = "balsa.dev.toml";
pub(super) const OWN: &str = "balsa.toml";
const MERGED: &str = "merged.toml";
const LISTED: &str = "listed/module.toml";
const LISTED_CODE: &str = "listed/module.wasm";
const ACTIVE_CONFIG: &str = "listed/active.toml";
const STORE: &str = "listed/kvstore.wasm";
/// The others are about the machine, not the project.
const SECTIONS: [&str; 7] = ["allow", "issuer", "limits", "rate", "target", "web", "webhook"];

pub(super) fn token_file(project: &Path, user: &str) -> PathBuf {
    project.join(DEV_DIRECTORY).join(format!("{user}.token"))
}

#[derive(Debug)]
pub(super) struct Settings {
    file: PathBuf,
    /// The directory of the node.
    dir: PathBuf,
    pub(super) tokens: Tokens,
    /// The claims of each user.
    users: BTreeMap<String, Table>,
    config: Table,
    sections: Table,
}

impl Settings {
    /// `None` for a project that has never had the file. Creates the tokens of new users.
    pub(super) fn of(project: &Path) -> Result<Option<Self>, Error> {
        let file = project.join(FILE);
        let dir = project.join(DEV_DIRECTORY);
        if !file.exists() && !is_merged(&dir) {
            return Ok(None);
        }
        let wrong = |why: &str| Error::Unusable { path: file.clone(), why: why.into() };
        let mut sections = read(&file)?;
        let config = sections.remove("config").map_or(Ok(Table::new()), Value::try_into);
        let config = config.map_err(|_| wrong("`config` must be a table: [config]"))?;
        let users = sections.remove("users").map_or(Some(BTreeMap::new()), users);
        let users = users.ok_or_else(|| {
            wrong("`users` must list names of a-z, 0-9, - and _, or be tables such as [users.ann]")
        })?;
        if let Some(key) = sections.keys().find(|key| !SECTIONS.contains(&key.as_str())) {
            let known = SECTIONS.join(", ");
            return Err(wrong(&format!("`{key}` is unknown; there are users, config, {known}")));
        }
        sections.iter_mut().for_each(|(key, value)| rebase(key, value));
        let mut tokens = Tokens::new();
        for user in users.keys() {
            let path = token_file(project, user);
            tokens.insert(user.clone(), token(&path).map_err(file_error("write", &path))?);
        }
        Ok(Some(Self { file, dir, tokens, users, config, sections }))
    }

    /// Writes the node's configuration, if it is valid, and returns its path.
    pub(super) fn apply(&self) -> Result<PathBuf, Error> {
        let text = self.merged(read(&self.dir.join(LISTED))?)?;
        self.update(config::MADE_UP_USERS, json!(self.users).to_string().as_bytes())?;
        self.update(MERGED, text.as_bytes())?;
        Ok(self.dir.join(MERGED))
    }

    /// A push has no settings, and those of a new version may not suit the old one. So a module
    /// with settings goes through the node's files, where both change at once.
    pub(super) fn lists_module(&self) -> bool {
        !self.config.is_empty() || self.dir.join(LISTED).exists()
    }

    /// Puts the module and its settings into the node's files. Returns whether those have changed.
    pub(super) fn list(&self, name: &str, wasm: &[u8]) -> Result<bool, Error> {
        let config = self.config.clone();
        let listed = toml! {
            [[module]]
            name = name
            path = LISTED_CODE
            allow_breaking = true
            skip_trial = true
            config = config
        };
        let merged = self.merged(listed.clone())?;
        let has_new_code = self.update(LISTED_CODE, wasm)?;
        let has_new_config = self.update(LISTED, listed.to_string().as_bytes())?;
        self.update(MERGED, merged.as_bytes())?;
        Ok(has_new_code || has_new_config)
    }

    /// Whether `[config]` is the last one that the module has accepted.
    pub(super) fn has_active_config(&self) -> Result<bool, Error> {
        Ok(read(&self.dir.join(ACTIVE_CONFIG))? == self.config)
    }

    pub(super) fn note_active_config(&self) -> Result<(), Error> {
        Ok(replace(&self.dir.join(ACTIVE_CONFIG), self.config.to_string().as_bytes())?)
    }

    fn merged(&self, listed: Table) -> Result<String, Error> {
        let mut all = read(&self.dir.join(OWN))?;
        // A new cluster whose file lists modules would lack the built-in store.
        if !listed.is_empty() && !all.contains_key("module") {
            self.update(STORE, embedded::KVSTORE)?;
            let name = embedded::NAME;
            merge(&mut all, toml! { module = [{ name = name, path = STORE, skip_trial = true }] });
        }
        merge(&mut all, listed);
        merge(&mut all, self.sections.clone());
        let has_callers = !self.tokens.is_empty() || all.contains_key("issuer");
        if has_callers && !all.contains_key("allow") {
            merge(&mut all, toml! { allow = [{ who = ["*"], call = ["*"] }] });
        }
        for (name, token) in &self.tokens {
            let hash = blake3::hash(token.as_bytes()).to_string();
            let name = name.as_str();
            merge(&mut all, toml! { token = [{ name = name, hash = hash }] });
            // Where there are rules, only this right shows the text and the trace of a trap.
            let caller = format!("token:{name}");
            merge(&mut all, toml! { allow = [{ who = [caller], operate = ["modules"] }] });
        }
        let text = format!("# Written by `balsa dev`. Edit {OWN} or ../{FILE}.\n\n{all}");
        let source = Source { path: Some(self.dir.join(MERGED)), ..Source::default() };
        let why = match source.parse(&text) {
            Ok(_) => return Ok(text),
            // The number is that of a line which the author has never seen.
            Err(config::Error::Value { line: Some(_), quoted, problem, .. }) => {
                format!("{quoted}: {problem}")
            }
            Err(error) => error.to_string(),
        };
        Err(Error::Unusable { path: self.file.clone(), why })
    }

    /// Returns whether the file has changed.
    fn update(&self, name: &str, contents: &[u8]) -> Result<bool, Error> {
        let path = self.dir.join(name);
        if fs::read(&path).is_ok_and(|old| old == contents) {
            return Ok(false);
        }
        replace(&path, contents)?;
        Ok(true)
    }
}

/// Whether the node in `dir` runs with a project's settings.
pub(super) fn is_merged(dir: &Path) -> bool {
    dir.join(MERGED).exists()
}

/// A missing file is empty.
fn read(path: &Path) -> Result<Table, Error> {
    if !path.exists() {
        return Ok(Table::new());
    }
    let table = text::read(path).map_err(file_error("read", path))?.parse::<Table>();
    table.map_err(|why| Error::Unusable { path: path.into(), why: why.to_string() })
}

/// A list of names, or a table of claims for each name.
fn users(value: Value) -> Option<BTreeMap<String, Table>> {
    let users: BTreeMap<String, Table> = match value.clone().try_into::<Vec<String>>() {
        Ok(names) => names.into_iter().map(|name| (name, Table::new())).collect(),
        Err(_) => value.try_into().ok()?,
    };
    users.keys().all(|user| is_name(user)).then_some(users)
}

fn is_name(user: &str) -> bool {
    !user.is_empty() && user.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '-' | '_'))
}

/// Reads a token, or creates it.
fn token(path: &Path) -> io::Result<String> {
    if let Some(token) = fs::read_to_string(path).unwrap_or_default().split_whitespace().next() {
        return Ok(token.into());
    }
    let token = format!("balsa_{}", hex(&rand::random::<[u8; 32]>()));
    let mut file = OpenOptions::new().append(true).create(true).mode(0o600).open(path)?;
    writeln!(file, "{token}").map(|()| token)
}

/// Paths in the project's file start from the project.
fn rebase(key: &str, value: &mut Value) {
    let is_path = key.ends_with("_file") || ["ca", "cert", "jwks", "key"].contains(&key);
    match value {
        Value::String(path) if is_path => {
            *path = Path::new("..").join(&*path).display().to_string()
        }
        Value::Array(entries) => entries.iter_mut().for_each(|entry| rebase(key, entry)),
        Value::Table(files) if key == "header_files" => {
            files.iter_mut().for_each(|(_, path)| rebase("header_file", path));
        }
        Value::Table(table) if SECTIONS.contains(&key) || key == "oauth2" => {
            table.iter_mut().for_each(|(key, value)| rebase(key, value));
        }
        _ => {}
    }
}

/// Lists are joined, and other values replaced.
fn merge(all: &mut Table, more: Table) {
    for (key, value) in more {
        match (all.get_mut(&key), value) {
            (Some(Value::Array(list)), Value::Array(more)) => list.extend(more),
            (Some(Value::Table(table)), Value::Table(more)) => merge(table, more),
            (_, value) => drop(all.insert(key, value)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The node's configuration in a new project with this file.
    fn merged(text: &str) -> Result<Table, Error> {
        let project = tempfile::tempdir().unwrap();
        replace(&project.path().join(DEV_DIRECTORY).join(OWN), b"web.hosts = ['own']")?;
        assert!(Settings::of(project.path())?.is_none());
        fs::write(project.path().join(FILE), text).unwrap();
        let apply = || read(&Settings::of(project.path())?.unwrap().apply()?);
        assert_eq!(apply()?, apply()?, "tokens stay");
        apply()
    }

    #[test]
    fn made_up_users_belong_to_one_project_and_open_no_rules() {
        let open = merged("users = ['ann']").unwrap();
        let closed =
            merged("users = ['ann']\nallow = [{ who = ['cert:a'], call = ['*'] }]").unwrap();
        assert_ne!(open["token"][0]["hash"], closed["token"][0]["hash"]);
        assert!(open.to_string().contains(r#"who = ["*"]"#));
        assert!(!closed.to_string().contains(r#"who = ["*"]"#));
    }

    #[test]
    fn sections_are_added_with_paths_from_the_project() {
        let target = "name = 'a'\nmodules = ['*']\nurl_file = '/url'\nheader_files.x-key = 'key'";
        let all = merged(&format!("web.hosts = ['more']\n[[target]]\n{target}")).unwrap();
        assert_eq!(all["web"]["hosts"], Value::from(vec!["own", "more"]));
        assert_eq!(all["target"][0]["url_file"].as_str(), Some("/url"));
        assert_eq!(all["target"][0]["header_files"]["x-key"].as_str(), Some("../key"));
    }

    #[test]
    fn modules_that_go_through_the_files_get_no_trial() {
        let project = tempfile::tempdir().unwrap();
        fs::write(project.path().join(FILE), "config.seats = 3").unwrap();
        let settings = Settings::of(project.path()).unwrap().unwrap();
        settings.list("shop", b"").unwrap();

        let all = read(&settings.apply().unwrap()).unwrap();
        let modules = all["module"].as_array().unwrap();
        let skips: Vec<_> = modules.iter().map(|module| module["skip_trial"].as_bool()).collect();
        assert_eq!(skips, [Some(true); 2]);
    }

    #[test]
    fn a_mistake_names_the_file_of_the_project() {
        for (text, why) in [
            ("users = ['../ann']", "`users` must"),
            ("[users.'../ann']", "`users` must"),
            ("users.ann = 'Ann'", "`users` must"),
            ("config = 1", "`config` must"),
            ("[node]", "`node` is unknown"),
            ("web.origins = ['a']", "origins = "),
            ("[", "TOML parse error"),
        ] {
            let error = merged(text).unwrap_err().to_string();
            assert!(error.contains(&format!("{FILE}: {why}")), "{error}");
        }
    }
}
