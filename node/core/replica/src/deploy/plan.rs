//! The leader's next step for a module, and how operators and decisions change the module's row.

use balsa_protocol::command::{ActiveModule, ModuleLimits};
use bytes::Bytes;

use super::edits;
use super::files::Facts;
use super::row::{Deployment, Download, FileState, Kind, Options, Request, Verdict};

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Step {
    /// Store this row.
    Log(Box<Deployment>),
    /// Give the active code these settings.
    Configure(Subject, Settings),
    /// Review this version, and then activate or refuse it.
    Deploy(Job),
    /// Stop the module, and keep its state.
    Stop,
    Idle,
}

/// What an activation or a refusal decides.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Subject {
    /// The pending request. A file at a URL has turned out to have this code.
    Request {
        code: Bytes,
    },
    Limits,
    /// The edit at this position.
    Edit(usize),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    pub(crate) config: String,
    pub(crate) limits: Option<ModuleLimits>,
}

/// All that a review depends on. The review goes on for as long as the module's job stays the same,
/// even if a newer request has taken the place of the one that began it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Job {
    pub(crate) code: Code,
    pub(crate) origin: Origin,
    pub(crate) options: Options,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Code {
    Hash(Bytes),
    /// The file at a URL with this SHA-256.
    Download(Bytes),
    /// The key/value store in the leader's binary.
    BuiltIn,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Origin {
    File(Settings),
    /// Keeps the module's settings and limits.
    Push,
    /// Keeps the module's limits, and brings back the settings that the code last had.
    Rollback,
}

/// What the leader does next. Each step but `Deploy` and `Idle` is one log entry.
pub(crate) fn next(row: &Deployment, facts: &Facts<'_>) -> Step {
    let followed = row.with_files(facts);
    if followed != *row {
        return Step::Log(Box::new(followed));
    }

    // These come before a review, which can take long.
    if let Some((subject, settings)) = unapplied(row, facts) {
        return Step::Configure(subject, settings);
    }

    let is_removed = current(row, facts.restore).is_some_and(|it| it.kind() == Kind::Removal);
    if is_removed && !facts.has_successor {
        return Step::Stop;
    }
    job(row, facts.restore).map_or(Step::Idle, Step::Deploy)
}

/// The pending request, unless it is older than the last restore.
fn current(row: &Deployment, restore: u64) -> Option<&Request> {
    let request = row.pending()?;
    assert_ne!(request.index, 0, "a request is logged before anything is done for it");
    (request.index >= restore).then_some(request)
}

/// The version that is to be deployed, if any.
pub(crate) fn job(row: &Deployment, restore: u64) -> Option<Job> {
    let request = current(row, restore)?;
    let mut options = request.options.clone();
    let origin = match request.kind() {
        Kind::Push => Origin::Push,
        Kind::Rollback => Origin::Rollback,
        Kind::Removal | Kind::Restore => return None,
        Kind::File | Kind::Retry => {
            let entry = row.entry.as_ref().expect("a removal cancels the request for a file");
            options.allow.extend(entry.allow.iter().cloned());
            options.allow_breaking |= entry.allow_breaking;
            options.skip_trial |= entry.skip_trial;
            Origin::File(Settings { config: entry.config.clone(), limits: entry.limits })
        }
    };

    let code = match row.entry.as_ref().filter(|_| request.kind().is_of_file()) {
        Some(entry) if entry.hash.is_empty() => Code::BuiltIn,
        Some(entry) if !entry.sha256.is_empty() => Code::Download(entry.sha256.clone()),
        _ => Code::Hash(request.code.clone()),
    };
    Some(Job { code, origin, options })
}

/// The first part of the entry that the active code neither has nor has refused. The limits are
/// separate, so that a wrong setting cannot hold up a higher quota.
pub(crate) fn unapplied(row: &Deployment, facts: &Facts<'_>) -> Option<(Subject, Settings)> {
    let active = facts.serving()?;
    let entry = row.entry.as_ref().filter(|_| !row.is_converted)?;
    if entry.limits != active.limits && row.limits_refused_at.is_none() {
        let settings = Settings { config: active.config.clone(), limits: entry.limits };
        return Some((Subject::Limits, settings));
    }

    let at = row.edits.iter().position(|edit| edit.refused_at.is_none())?;
    let config = edits::apply(&row.edits[at], &active.config, &entry.config);
    Some((Subject::Edit(at), Settings { config, limits: active.limits }))
}

impl Deployment {
    /// The row after a push or a rollback.
    pub(crate) fn with_request(&self, request: Request) -> Self {
        assert!(matches!(request.kind(), Kind::Push | Kind::Rollback), "{request:?}");
        assert_eq!(self.fate(request.id), None, "a push that is sent again is no new request");
        let mut row = self.clone();
        row.ask(request);
        row
    }

    /// The row after `balsa module retry`. `None`: there is nothing to retry. Without the module's
    /// name, a retry does not bring back an accepted file that an operator has replaced.
    pub(crate) fn with_retry(
        &self,
        facts: &Facts<'_>,
        is_named: bool,
        without: &[String],
    ) -> Option<Self> {
        let (file, _) = self.file()?;
        let entry = self.entry.as_ref()?;
        let active = facts.serving().filter(|active| self.is_file_active(active));
        let is_in_force = active.is_some_and(|it| it.config == entry.config);
        let is_undeployed = !file.is_accepted() || is_named && !is_in_force;

        let mut row = self.clone();
        row.forget_refusals();
        if is_undeployed {
            let wanted_by = facts.files.map_or(&*file.wanted_by, |files| files.wanted_by);
            row.ask_for_file(Kind::Retry, wanted_by);
            row.requests.last_mut().expect("it was added").without = without.to_vec();
        }
        (row != *self).then_some(row)
    }

    /// The row if the download for the pending request has `code`, and that is no new code. An
    /// operator's version must stay if the file has only moved to a URL, or was compressed anew.
    pub(crate) fn with_unchanged_download(&self, code: &Bytes) -> Option<Self> {
        let mut row = self.clone();
        row.requests.pop_if(|it| it.kind() == Kind::File && it.code.is_empty())?;
        let is_replaced = matches!(row.file_state(), Some(FileState::Replaced(_)));
        if !is_replaced || row.file_code() != Some(code) {
            return None;
        }

        // The requests that the file has cancelled stay cancelled.
        let newest =
            row.requests.iter().rfind(|it| it.is_accepted()).expect("it replaced the file");
        row.ask(Request::of(newest.kind(), newest.code.clone(), &newest.wanted_by).accepted());
        row.note_download(code, None);
        Some(row)
    }

    /// The row after a decision. `module` is the module's row of the registry before it.
    pub(crate) fn with_verdict(
        &self,
        subject: &Subject,
        is_accepted: bool,
        module: Option<&ActiveModule>,
    ) -> Self {
        let mut row = self.clone();
        match subject {
            Subject::Limits if !is_accepted => row.limits_refused_at = Some(0),
            Subject::Edit(at) if !is_accepted => row.edits[*at].refused_at = Some(0),
            Subject::Limits => {}
            Subject::Edit(at) => {
                row.edited.extend(row.edits.remove(*at).names);
                row.edited.sort();
                row.edited.dedup();
            }
            Subject::Request { code } => {
                if is_accepted && module.is_none_or(|it| it.hash != code) {
                    row.pass_on_edits();
                }
                row.decide_request(code, is_accepted, module);
            }
        }
        if is_accepted {
            // Other code, or the same code with other settings, may accept what was refused.
            row.forget_refusals();
        }
        row
    }

    /// When other code becomes active. A rollback brings back older settings, so the edits since
    /// then are made again, one setting at a time: the older code may not know some of them.
    fn pass_on_edits(&mut self) {
        let mut edited = std::mem::take(&mut self.edited);
        if self.pending().is_some_and(|request| request.kind() == Kind::Rollback) {
            edited.retain(|name| !self.edits.iter().any(|edit| edit.names.contains(name)));
            edited.into_iter().for_each(|name| edits::add(&mut self.edits, [name].into()));
        }
    }

    fn decide_request(&mut self, code: &Bytes, is_accepted: bool, module: Option<&ActiveModule>) {
        let request = self.requests.last_mut().expect("a request is pending");
        assert_eq!(request.verdict, None, "a request is decided once");
        request.verdict = Some(Verdict { is_accepted, index: 0 });
        if !request.kind().is_of_file() {
            assert_eq!(request.code, code, "other code was reviewed");
            // An operator may push the file's own code to speed up its review. The settings that
            // came with that code must then follow it.
            let is_cancelled =
                |(file, _): (&Request, _)| file.verdict.is_none() && file.code == code;
            if let Some((file, _)) = self.file().filter(|it| is_accepted && is_cancelled(*it)) {
                self.ask_for_file(Kind::File, &file.wanted_by.clone());
            }
            return;
        }

        request.code = code.clone();
        self.note_download(code, module);
        if is_accepted {
            self.edits.clear();
        }
    }

    /// Records the code of the entry's file at a URL. An operator may go back to the file of the
    /// active or the previous code, so those are remembered too.
    fn note_download(&mut self, code: &Bytes, module: Option<&ActiveModule>) {
        let sha256 = self.entry.as_ref().map(|entry| entry.sha256.clone()).unwrap_or_default();
        let is_kept = |code: &Bytes| {
            module.is_some_and(|it| it.hash == code || it.previous.iter().any(|it| it.hash == code))
        };
        self.downloads.retain(|it| it.sha256 != sha256 && it.code != code && is_kept(&it.code));
        if !sha256.is_empty() {
            self.downloads.push(Download { sha256, code: code.clone() });
        }
    }

    fn forget_refusals(&mut self) {
        self.limits_refused_at = None;
        self.edits.iter_mut().for_each(|edit| edit.refused_at = None);
    }
}
