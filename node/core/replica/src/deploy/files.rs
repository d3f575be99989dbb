//! How the files change the row of a module.

use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command::{ActiveModule, Serving};
use bytes::Bytes;

use super::edits;
use super::row::{Deployment, FileState, Kind, Request};

/// What the leader knows of a module, besides its row.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Facts<'a> {
    /// `None`: no majority of the voters has the same files.
    pub(crate) files: Option<Listed<'a>>,
    /// The module's row of the registry, whether the module serves or not.
    pub(crate) module: Option<&'a ActiveModule>,
    /// The log index at which the last restore or recovery has continued the log; 0: there was
    /// none.
    pub(crate) restore: u64,
    /// Whether a module that is not active yet may take over one of this module's services.
    pub(crate) has_successor: bool,
    /// The log index of the last removal of a module that waits for this one; 0: there is none.
    pub(crate) predecessor_removed_at: u64,
}

/// What the files of a majority say about a module.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Listed<'a> {
    /// `None`: they do not list it.
    pub(crate) entry: Option<&'a ModuleSpec>,
    /// Those voters, for the history.
    pub(crate) wanted_by: &'a str,
}

impl Facts<'_> {
    pub(super) fn serving(&self) -> Option<&ActiveModule> {
        self.module.filter(|module| module.serving() == Serving::Serving)
    }
}

impl Deployment {
    /// The row once it has what the files say now.
    pub(crate) fn with_files(&self, facts: &Facts<'_>) -> Self {
        let mut row = self.clone();
        let Some(files) = facts.files else { return row };
        if row.restore >= facts.restore {
            row.follow(files, facts);
            return row;
        }

        // Nobody knows when the files have changed, so they count as older than the restore. An
        // operator's requests since the restore are newer than both.
        let before = row.requests.partition_point(|request| request.index < facts.restore);
        let since = row.requests.split_off(before);
        row.follow(files, facts);
        row.keep_restored_version(facts.module);
        let is_listed = row.entry.is_some();
        let since = since.into_iter().filter(|request| is_listed || !request.kind().is_of_file());
        since.for_each(|request| row.ask(request));
        row.restore = facts.restore;
        row
    }

    /// Whether `spec` has other code than the logged entry, as far as is known without a download.
    pub(crate) fn is_new_code(&self, spec: &ModuleSpec) -> bool {
        let Some(old) = &self.entry else { return true };
        let has_moved = || self.code_of(spec).is_some_and(|code| self.file_code() == Some(&code));
        old.spec_hash != spec.spec_hash && old.hash != spec.hash && !has_moved()
    }

    fn follow(&mut self, files: Listed<'_>, facts: &Facts<'_>) {
        match files.entry {
            Some(spec) => self.follow_entry(spec, files.wanted_by, facts),
            None if self.entry.is_none() || self.is_built_in() => {}
            None => {
                self.entry = None;
                self.edits.clear();
                self.edited.clear();
                self.limits_refused_at = None;
                self.is_converted = false;
                self.ask(Request::of(Kind::Removal, Bytes::new(), files.wanted_by));
            }
        }
    }

    fn follow_entry(&mut self, new: &ModuleSpec, wanted_by: &str, facts: &Facts<'_>) {
        let is_new_code = self.is_new_code(new);
        let is_edited = !self.has_entry(new);
        let is_guessed = std::mem::take(&mut self.is_converted);
        let old = self.entry.replace(new.clone()).unwrap_or_default();
        if old.limits != new.limits {
            self.limits_refused_at = None;
        }

        if is_new_code {
            let with_code = edits::changed(&old.config, &new.config);
            edits::forget(&mut self.edits, &with_code);
            self.edited.retain(|name| !with_code.contains(name));
            return self.ask_for_file(Kind::File, wanted_by);
        }

        // A converted row does not say which settings came together with a rejected file.
        let knows_old = !is_guessed || self.file_rejected_at().is_none();
        if is_edited && knows_old && old.config != new.config {
            self.note_edit(&old, new, facts);
        }

        // The edit may be what the file lacked, such as an `allow` or a higher quota. So may the
        // removal of a module that has one of its services.
        let may_pass = |rejected_at| is_edited || rejected_at < facts.predecessor_removed_at;
        let is_newest = self.file_state() == Some(FileState::Rejected) && self.pending().is_none();
        if is_newest && self.file_rejected_at().is_some_and(may_pass) {
            self.ask_for_file(Kind::File, wanted_by);
        }
    }

    fn note_edit(&mut self, old: &ModuleSpec, new: &ModuleSpec, facts: &Facts<'_>) {
        let Some(active) = facts.serving() else { return };
        // The file's own code gets all of the file's settings.
        let base = if self.is_file_active(active) {
            self.edits.clear();
            &active.config
        } else {
            &old.config
        };
        edits::add(&mut self.edits, edits::changed(base, &new.config));
    }

    /// Asks for the code and the settings of the entry.
    pub(super) fn ask_for_file(&mut self, kind: Kind, wanted_by: &str) {
        let entry = self.entry.as_ref().expect("only a listed module has a file");
        let mut request = Request::of(kind, self.code_of(entry).unwrap_or_default(), wanted_by);

        // An operator who puts a hotfix into the files during its review must not slow it down.
        if let Some(same) = self.pending().filter(|pending| pending.code == request.code) {
            request.options = same.options.clone();
            request.options.skip_trial |= same.kind() == Kind::Rollback;
            request.without.clone_from(&same.without);
        }
        self.ask(request);
    }

    /// After a restore, cancels a request for other code. That code may be why there was a restore.
    fn keep_restored_version(&mut self, module: Option<&ActiveModule>) {
        let is_harmless = |request: &Request| match request.kind() {
            Kind::Removal => true,
            kind => kind.is_of_file() && module.is_none_or(|it| it.hash == request.code),
        };
        if self.pending().is_some_and(is_harmless) {
            self.requests.last_mut().expect("it is pending").index = 0;
        } else if module.is_some() || self.pending().is_some() {
            self.ask(Request::of(Kind::Restore, Bytes::new(), "").accepted());
        }
    }
}
