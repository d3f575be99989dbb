//! Why a module does not have the code or the settings of the files.

use balsa_engine::state_machine::View;
use balsa_protocol::admin::unused_file::Why;
use balsa_protocol::admin::{ModuleSpec, UnusedFile};
use balsa_protocol::command::activation::Outcome;
use balsa_protocol::command::{Activation, ActiveModule, Refused};
use balsa_protocol::ids::short;

use crate::admin::Report;
use crate::deploy::stored::{self, REQUESTS_APPLY_VERSION};
use crate::deploy::{Deployment, FileState};

/// The rows of all modules. A state that cannot be read ends the node wherever it is used.
fn rows(view: &View) -> impl Iterator<Item = (String, Deployment)> {
    let names = stored::names(view).unwrap_or_default().into_iter();
    names.filter_map(|name| stored::load(view, &name).ok().map(|row| (name, row)))
}

impl Report {
    /// The refusals that keep code or settings of the files from being active.
    pub(super) fn refused_modules(&self) -> Vec<(Activation, Refused)> {
        let view = self.applied.view();
        let mut refusals = Vec::new();
        for (name, row) in rows(&view).filter(|(_, row)| row.refusals().next().is_some()) {
            let history = view.history(Some(&name)).unwrap_or_default().into_iter();
            for mut found in history.filter(|it| row.refusals().any(|index| index == it.index)) {
                if let Some(Outcome::Refused(refused)) = found.outcome.take() {
                    refusals.push((found, refused));
                }
            }
        }
        refusals
    }

    /// The entries in `files` that are not in force, and that no change is deploying.
    pub(super) fn unused_files(&self, files: &[ModuleSpec]) -> Vec<UnusedFile> {
        let view = self.applied.view();
        let unused = |spec: &ModuleSpec| {
            let row = stored::load(&view, &spec.name).ok()?;
            let hash = row.code_of(spec).unwrap_or_else(|| spec.sha256.clone());
            let module = view.registry().row(&spec.name);
            // An operator may have pushed the code of a rejected file.
            let has_all = |it: &ActiveModule| {
                it.hash == hash && it.config == spec.config && it.limits == spec.limits
            };
            let is_replaced = matches!(row.file_state(), Some(FileState::Replaced(_)))
                && module.is_none_or(|it| it.hash != hash);
            let why = match row.refusals().max() {
                _ if !row.has_entry(spec) => awaits_upgrade(&view, &row, spec)?,
                _ if row.file_state() == Some(FileState::Pending) => return None,
                _ if module.is_some_and(has_all) => return None,
                _ if is_replaced => Why::ReplacedBy(replaced_by(&row)?.into()),
                Some(index) => Why::RefusedIndex(index),
                None if module.is_some_and(|it| it.hash == hash) => return None,
                None => Why::ReplacedBy(replaced_by(&row)?.into()),
            };
            Some(UnusedFile { name: spec.name.clone(), hash, why: Some(why) })
        };
        files.iter().filter_map(unused).collect()
    }

    /// A warning for each module that differs from `files` for another reason than a refusal.
    pub(super) fn differences(&self, files: &[ModuleSpec]) -> Vec<String> {
        let view = self.applied.view();
        let difference = |(name, row): (String, Deployment)| {
            let module = view.registry().row(&name)?;
            let spec = files.iter().find(|spec| spec.name == name);
            let waits = match spec {
                Some(spec) => awaits_upgrade(&view, &row, spec).is_some(),
                None => !files.is_empty() && row.stops_without_entry() && is_upgrading(&view),
            };
            match spec.filter(|spec| row.has_entry(spec)) {
                _ if waits => Some(waits_in_words(&name)),
                Some(spec) => difference_in_words(spec, &row, module),
                None => None,
            }
        };
        rows(&view).filter_map(difference).collect()
    }
}

fn is_upgrading(view: &View) -> bool {
    view.progress().apply_version() < REQUESTS_APPLY_VERSION
}

fn awaits_upgrade(view: &View, row: &Deployment, spec: &ModuleSpec) -> Option<Why> {
    let is_installed = view.registry().row(&spec.name).is_some();
    (is_upgrading(view) && is_installed && !row.has_entry(spec)).then_some(Why::AwaitsUpgrade(true))
}

/// The request that is newer than the file, in words.
fn replaced_by(row: &Deployment) -> Option<&'static str> {
    match row.file_state()? {
        FileState::Cancelled(by) | FileState::Replaced(by) => Some(by.in_words()),
        FileState::Pending | FileState::Accepted | FileState::Rejected => None,
    }
}

fn waits_in_words(name: &str) -> String {
    format!(
        "module {name}: the change of its files waits until the upgrade is finished; `balsa module \
         push` and `rollback` work meanwhile"
    )
}

fn difference_in_words(
    spec: &ModuleSpec,
    row: &Deployment,
    module: &ActiveModule,
) -> Option<String> {
    let ActiveModule { name, version, hash, config, .. } = module;
    let by = replaced_by(row).filter(|_| row.pending().is_none())?;
    let retry = format!("`balsa module retry {name}`");
    let file = row.code_of(spec).unwrap_or_else(|| spec.sha256.clone());

    // The built-in store has no file that an operator could correct.
    if file != hash && !row.is_built_in() {
        return Some(format!(
            "module {name}: the files have {}, but {version} {} stays active after {by}; put that \
             version into the files, or deploy the file with {retry}",
            short(&file),
            short(hash)
        ));
    }
    (*config != spec.config && row.refusals().next().is_none()).then(|| {
        format!(
            "module {name}: after {by}, its settings differ from the `config` in the files; \
             {retry} applies that `config`"
        )
    })
}
