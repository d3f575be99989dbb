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
        let mut maps = list(&self.yaml[GENERATORS]).map(|generator| {
            let files = list(&generator["files"]).filter_map(Value::as_str);
            Vec::from_iter(files.map(|it| it.trim_start_matches("./")))
        });
        let files = maps.find(|files| files.contains(&file))?;
        Some(files.into_iter().filter(|other| *other != file).collect())
    }

    /// The text with one more ConfigMap, which has `file`.
    pub(super) fn with_file(&self, file: &str) -> Result<String, Problem> {
        let taken = self.config_maps(DEPTH_MAX);
        let mut names = NUMBERS.map(|number| format!("balsa-modules-{number}"));
        let name = names.find(|it| !taken.contains(it)).ok_or(Problem::NoConfigMap(file.into()))?;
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
                && list(&yaml[GENERATORS]).eq(list(&self.yaml[GENERATORS]))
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

    /// The names of the generated ConfigMaps, also in the directories that this one builds on.
    fn config_maps(&self, depth: usize) -> Vec<String> {
        let own =
            list(&self.yaml[GENERATORS]).filter_map(|it| Some(it["name"].as_str()?.to_owned()));
        let parts = ["resources", "components"].into_iter().flat_map(|key| list(&self.yaml[key]));
        let parts = parts.filter(|_| depth > 0);
        let bases = parts.filter_map(|part| Self::read(&self.dir.join(part.as_str()?)).ok());
        own.chain(bases.flat_map(|base| base.config_maps(depth - 1))).collect()
    }
}

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_sequence().into_iter().flatten()
}
