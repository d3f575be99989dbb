//! The row that the log keeps for each module. These messages are a stored format.

use balsa_engine::wasm::embedded;
use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command::ActiveModule;
use balsa_protocol::ids::ModuleHash;
use bytes::Bytes;
use prost::Message;

/// Old requests are kept so that a push that is sent again is recognized.
const REQUESTS_MAX: usize = 16;

/// What is wanted of one module.
///
/// A log index of 0 in this row stands for the entry that stores the row, until [`Self::stamp`].
#[derive(Clone, PartialEq, Message)]
pub(crate) struct Deployment {
    /// The module's `[[module]]`, as last logged. `None`: the files do not list the module.
    #[prost(message, optional, tag = "1")]
    pub(crate) entry: Option<ModuleSpec>,
    /// Oldest first.
    #[prost(message, repeated, tag = "2")]
    pub(super) requests: Vec<Request>,
    /// Edits of the entry's settings that have not reached the active code. No two share a name.
    #[prost(message, repeated, tag = "3")]
    pub(super) edits: Vec<Edit>,
    /// The log index at which the active code has refused the entry's limits.
    #[prost(uint64, optional, tag = "4")]
    pub(super) limits_refused_at: Option<u64>,
    /// The files at URLs whose code the state has, so that no later leader fetches them again.
    #[prost(message, repeated, tag = "5")]
    pub(super) downloads: Vec<Download>,
    /// The last restore after which the files were read, as in [`Facts`](super::Facts).
    #[prost(uint64, tag = "6")]
    pub(super) restore: u64,
    /// Releases up to 0.6.0 stored only hashes of the entry, so its other fields are guesses.
    #[prost(bool, tag = "7")]
    pub(super) is_converted: bool,
    /// The settings that edits have changed since the active code came. A rollback keeps them.
    #[prost(string, repeated, tag = "8")]
    pub(super) edited: Vec<String>,
}

#[derive(Clone, PartialEq, Message)]
pub(crate) struct Request {
    #[prost(enumeration = "Kind", tag = "1")]
    pub(crate) kind: i32,
    /// Of the log entry that has made the request.
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
    /// Of a push or a rollback: as its client has chosen it.
    #[prost(fixed64, tag = "3")]
    pub(crate) id: u64,
    /// The hash of the code. Empty: there is none, or the file at a URL is not fetched yet.
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) code: Bytes,
    /// For the history.
    #[prost(string, tag = "5")]
    pub(crate) wanted_by: String,
    /// A file has those of its entry too.
    #[prost(message, required, tag = "6")]
    pub(crate) options: Options,
    /// The names of the voters that need not be ready.
    #[prost(string, repeated, tag = "7")]
    pub(crate) without: Vec<String>,
    /// `None`: the request is pending if it is the last one, and otherwise cancelled.
    #[prost(message, optional, tag = "8")]
    pub(crate) verdict: Option<Verdict>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub(crate) enum Kind {
    File = 0,
    /// An operator has asked for the file.
    Retry = 1,
    Push = 2,
    Rollback = 3,
    /// The files no longer list the module.
    Removal = 4,
    Restore = 5,
}

/// What an operator has allowed a review to accept or to skip.
#[derive(Clone, PartialEq, Eq, Message)]
pub(crate) struct Options {
    #[prost(string, repeated, tag = "1")]
    pub(crate) allow: Vec<String>,
    #[prost(bool, tag = "2")]
    pub(crate) allow_breaking: bool,
    #[prost(bool, tag = "3")]
    pub(crate) skip_trial: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Message)]
pub(crate) struct Verdict {
    #[prost(bool, tag = "1")]
    pub(crate) is_accepted: bool,
    /// Of the log entry that has decided.
    #[prost(uint64, tag = "2")]
    pub(crate) index: u64,
}

/// Settings that one edit has changed. The entry has their values.
#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Edit {
    #[prost(string, repeated, tag = "1")]
    pub(super) names: Vec<String>,
    /// The log index at which the active code has refused them.
    #[prost(uint64, optional, tag = "2")]
    pub(super) refused_at: Option<u64>,
}

#[derive(Clone, PartialEq, Eq, Message)]
pub(super) struct Download {
    /// Of the file, compressed if it is.
    #[prost(bytes = "bytes", tag = "1")]
    pub(super) sha256: Bytes,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) code: Bytes,
}

/// What has become of the newest request for the module's file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileState {
    Pending,
    Accepted,
    Rejected,
    /// A later request has cancelled the file, and has not been accepted.
    Cancelled(Kind),
    /// A later request was accepted.
    Replaced(Kind),
}

/// What has become of a push or a rollback.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fate {
    Pending,
    Decided(Verdict),
    /// By a later request for other code.
    Cancelled(Kind),
}

impl Kind {
    pub(crate) fn is_of_file(self) -> bool {
        matches!(self, Self::File | Self::Retry)
    }

    pub(crate) fn in_words(self) -> &'static str {
        match self {
            Self::File => "a later file",
            Self::Retry => "a retry of the file",
            Self::Push => "a later push",
            Self::Rollback => "a rollback",
            Self::Removal => "the module's removal from the files",
            Self::Restore => "a restore",
        }
    }
}

impl Request {
    pub(crate) fn of(kind: Kind, code: Bytes, wanted_by: &str) -> Self {
        Self { kind: kind.into(), code, wanted_by: wanted_by.into(), ..Self::default() }
    }

    pub(super) fn accepted(self) -> Self {
        Self { verdict: Some(Verdict { is_accepted: true, index: 0 }), ..self }
    }

    pub(super) fn is_accepted(&self) -> bool {
        self.verdict.is_some_and(|verdict| verdict.is_accepted)
    }
}

impl Deployment {
    /// Puts in the index of the log entry that has stored this row.
    pub(crate) fn stamp(mut self, index: u64) -> Self {
        let of_requests = self.requests.iter_mut().flat_map(|request| {
            request.verdict.iter_mut().map(|verdict| &mut verdict.index).chain([&mut request.index])
        });
        let of_edits = self.edits.iter_mut().flat_map(|edit| &mut edit.refused_at);
        let all = of_requests.chain(of_edits).chain(&mut self.limits_refused_at);
        all.filter(|own| **own == 0).for_each(|own| *own = index);
        self
    }

    /// Adds a request, which cancels all earlier undecided ones.
    pub(super) fn ask(&mut self, request: Request) {
        // Only a pending request needs these, and each log entry about the module has the whole
        // row.
        if let Some(earlier) = self.requests.last_mut() {
            earlier.options = Options::default();
            earlier.without.clear();
        }
        self.requests.push(request);
        if self.requests.len() <= REQUESTS_MAX {
            return;
        }

        // The state of the file depends on these two.
        let needed = [
            self.requests.iter().rposition(|it| it.kind().is_of_file()),
            self.requests.iter().rposition(Request::is_accepted),
        ];
        let oldest = (0..REQUESTS_MAX).find(|at| !needed.contains(&Some(*at)));
        self.requests.remove(oldest.expect("only two requests are needed"));
    }

    /// The one request that can still be decided.
    pub(crate) fn pending(&self) -> Option<&Request> {
        self.requests.last().filter(|request| request.verdict.is_none())
    }

    /// The newest request for the file, and the requests after it.
    pub(super) fn file(&self) -> Option<(&Request, &[Request])> {
        self.entry.as_ref()?;
        let at = self.requests.iter().rposition(|request| request.kind().is_of_file())?;
        Some((&self.requests[at], &self.requests[at + 1..]))
    }

    /// `None`: the files do not list the module.
    pub(crate) fn file_state(&self) -> Option<FileState> {
        let (file, later) = self.file()?;
        if let Some(accepted) = later.iter().rfind(|request| request.is_accepted()) {
            return Some(FileState::Replaced(accepted.kind()));
        }
        Some(match (file.verdict, later.first()) {
            (Some(verdict), _) if verdict.is_accepted => FileState::Accepted,
            (Some(_), _) => FileState::Rejected,
            (None, Some(next)) => FileState::Cancelled(next.kind()),
            (None, None) => FileState::Pending,
        })
    }

    /// The log index at which the file was rejected, whatever an operator has done since.
    pub(crate) fn file_rejected_at(&self) -> Option<u64> {
        self.file()?.0.verdict.filter(|verdict| !verdict.is_accepted).map(|verdict| verdict.index)
    }

    /// The log indexes of the refusals that keep a part of the entry from being active.
    pub(crate) fn refusals(&self) -> impl Iterator<Item = u64> {
        let of_edits = self.edits.iter().filter_map(|edit| edit.refused_at);
        self.file_rejected_at().into_iter().chain(of_edits).chain(self.limits_refused_at)
    }

    /// Whether the code and the settings of `spec` have taken effect. An operator may have replaced
    /// them since.
    pub(crate) fn has_accepted(&self, spec: &ModuleSpec) -> bool {
        self.has_entry(spec)
            && self.edits.is_empty()
            && self.file().is_some_and(|(file, _)| file.is_accepted())
    }

    /// Whether a rollback is followed by steps that give the previous code the later edits.
    pub(crate) fn has_later_edits(&self) -> bool {
        !self.edited.is_empty()
    }

    pub(crate) fn has_entry(&self, spec: &ModuleSpec) -> bool {
        self.entry.as_ref().is_some_and(|entry| entry.spec_hash == spec.spec_hash)
    }

    /// Whether the row has the entry of the built-in store, which no file needs to list.
    pub(crate) fn is_built_in(&self) -> bool {
        self.entry.as_ref().is_some_and(|entry| entry.hash.is_empty())
    }

    /// Whether the module stops if the files do not list it. A module that was only pushed does
    /// not.
    pub(crate) fn stops_without_entry(&self) -> bool {
        self.entry.is_some() && !self.is_built_in() || self.is_removed()
    }

    /// Whether the module's removal from the files is logged, but the module has not stopped yet.
    pub(crate) fn is_removed(&self) -> bool {
        self.pending().is_some_and(|request| request.kind() == Kind::Removal)
    }

    /// The hash of the code in the file of `spec`. `None`: the file is at a URL, and not fetched.
    pub(crate) fn code_of(&self, spec: &ModuleSpec) -> Option<Bytes> {
        if spec.hash.is_empty() {
            return Some(ModuleHash::of(embedded::KVSTORE).0.to_vec().into());
        }
        if spec.sha256.is_empty() {
            return Some(spec.hash.clone());
        }
        let fetched = self.downloads.iter().find(|download| download.sha256 == spec.sha256);
        fetched.map(|download| download.code.clone())
    }

    /// The hash of the code that the file had when it was last asked for, if that is known.
    pub(crate) fn file_code(&self) -> Option<&Bytes> {
        self.file().map(|(file, _)| &file.code).filter(|code| !code.is_empty())
    }

    /// Whether `module` has the code of the file.
    pub(crate) fn is_file_active(&self, module: &ActiveModule) -> bool {
        self.file_code() == Some(&module.hash)
    }

    /// The push or rollback with this id.
    pub(crate) fn request(&self, id: u64) -> Option<&Request> {
        self.requests.iter().find(|request| request.id == id)
    }

    /// `None`: the row has no such request. A later request for the same code takes the place of
    /// the one that it cancels, so a client can repeat a push without losing the review.
    pub(crate) fn fate(&self, id: u64) -> Option<Fate> {
        assert_ne!(id, 0, "requests of the files have no id");
        let at = self.requests.iter().position(|request| request.id == id)?;
        let code = &self.requests[at].code;
        let fate = self.requests[at..].iter().find_map(|request| match request.verdict {
            _ if request.code != *code => Some(Fate::Cancelled(request.kind())),
            verdict => verdict.map(Fate::Decided),
        });
        Some(fate.unwrap_or(Fate::Pending))
    }
}
