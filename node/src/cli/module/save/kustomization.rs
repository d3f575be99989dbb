//! The ConfigMaps of a `kustomization.yaml`. The file is edited as text, to keep its comments.

use std::path::{Path, PathBuf};

use balsa_protocol::text;
use yaml_serde::Value;

use super::{Problem, appended};
use crate::common::{Error, file_error};

const FILE_NAMES: [&str; 3] = ["kustomization.yaml", "kustomization.yml", "Kustomization"];
const GENERATORS: &str = "configMapGenerator";
/// The pods mount the ConfigMaps with these numbers.
const NUMBERS: std::ops::RangeInclusive<u32> = 1..=8;
/// Ends the search in overlays that include each other.
const DEPTH_MAX: usize = 8;

pub(super) struct Kustomization {
    dir: PathBuf,
    path: PathBuf,
    text: String,
    yaml: Value,
}

impl Kustomization {
    pub(super) fn read(dir: &Path) -> Result<Self, Error> {
        let found = FILE_NAMES.iter().map(|name| dir.join(name)).find(|path| path.exists());
        let path = found.unwrap_or_else(|| dir.join(FILE_NAMES[0]));
        let text = text::read(&path).map_err(file_error("read", &path))?;
        let yaml = yaml_serde::from_str(&text)
            .map_err(|error| Problem::Invalid { path: path.clone(), why: error.to_string() })?;
        Ok(Self { dir: dir.into(), path, text, yaml })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The other files of the ConfigMap that has `file`. `None` if no ConfigMap has it.
    pub(super) fn files_beside(&self, file: &str) -> Option<Vec<&str>> {
        let generator = self.generator_of(file)?;
        Some(files(generator).filter(|other| *other != file).collect())
    }

    /// The directory of a base that puts `file` into another ConfigMap than this overlay does. The
    /// pods would see only one of the two files.
    pub(super) fn base_with(&self, file: &str) -> Option<PathBuf> {
        let own_name = self.generator_of(file).map(|it| &it["name"]);
        let competes = |base: &Self| {
            base.generator_of(file).is_some_and(|generator| Some(&generator["name"]) != own_name)
        };
        self.bases(DEPTH_MAX).into_iter().find(competes).map(|base| base.dir)
    }

    /// The text with one more ConfigMap, which has `file`.
    pub(super) fn with_file(&self, file: &str) -> Result<String, Problem> {
        let bases = self.bases(DEPTH_MAX);
        let generators = bases.iter().chain([self]).flat_map(Self::generators);
        let taken = Vec::from_iter(generators.filter_map(|it| it["name"].as_str()));
        let names = NUMBERS.map(|number| format!("balsa-modules-{number}"));
        let mut free = names.filter(|name| !taken.contains(&name.as_str()));
        // A base does not know its overlays, so the two take names from opposite ends.
        let is_overlay = bases.iter().any(|base| base.generators().next().is_some());
        let name = if is_overlay { free.next_back() } else { free.next() };
        let name = name.ok_or(Problem::NoConfigMap(file.into()))?;

        // With a hash in the name, the pods would not mount the ConfigMap. Argo CD's ordinary apply
        // takes only 180 KiB.
        let entry = format!(
            "- name: {name}\n  files: [{}]\n  options:\n    disableNameSuffixHash: true\n    \
             annotations:\n      argocd.argoproj.io/sync-options: ServerSideApply=true\n",
            serde_json::Value::from(file)
        );

        let edited = self.with_entry(&entry);
        let has_entry = yaml_serde::from_str(&edited).is_ok_and(|mut yaml: Value| {
            let generators = yaml.get_mut(GENERATORS).and_then(Value::as_sequence_mut);
            generators.and_then(Vec::pop).is_some_and(|last| last["name"] == *name)
                && list(&yaml[GENERATORS]).eq(self.generators())
        });
        if has_entry { Ok(edited) } else { Err(Problem::Layout(entry)) }
    }

    /// Inserts `entry` after the last line of the list of generators, with that list's indentation.
    fn with_entry(&self, entry: &str) -> String {
        let (key, lines) =
            (format!("{GENERATORS}:"), Vec::from_iter(self.text.split_inclusive('\n')));
        let Some(start) = lines.iter().position(|line| line.starts_with(&key)) else {
            return appended(&self.text, &format!("\n{key}\n{entry}"));
        };

        let is_content = |line: &&str| !matches!(line.trim().chars().next(), None | Some('#'));
        let is_inside = |line: &&&str| line.starts_with([' ', '-']) || !is_content(line);
        let block = Vec::from_iter(lines[start + 1..].iter().take_while(is_inside).copied());
        let first = block.iter().copied().find(is_content).unwrap_or_default();
        let indent = &first[..first.len() - first.trim_start().len()];
        let end = start + 1 + block.iter().rposition(is_content).map_or(0, |last| last + 1);

        let entry: String = entry.split_inclusive('\n').flat_map(|line| [indent, line]).collect();
        appended(&lines[..end].concat(), &entry) + &lines[end..].concat()
    }

    fn generators(&self) -> impl Iterator<Item = &Value> {
        list(&self.yaml[GENERATORS])
    }

    fn generator_of(&self, file: &str) -> Option<&Value> {
        self.generators().find(|generator| files(generator).any(|it| it == file))
    }

    /// The kustomizations that this one builds on, directly or through others.
    fn bases(&self, depth: usize) -> Vec<Self> {
        let parts = ["resources", "components"].into_iter().flat_map(|key| list(&self.yaml[key]));
        let parts = parts.filter(|_| depth > 0);
        let direct = parts.filter_map(|part| Self::read(&self.dir.join(part.as_str()?)).ok());
        direct.flat_map(|base| base.bases(depth - 1).into_iter().chain([base])).collect()
    }
}

fn files(generator: &Value) -> impl Iterator<Item = &str> {
    list(&generator["files"]).filter_map(Value::as_str).map(|it| it.trim_start_matches("./"))
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_sequence().into_iter().flatten()
}
