//! One module of an imagined cluster: its files, its rows, and a leader that follows the plan.
//!
//! Code is a word, which is also its hash. Active code refuses each setting with the value `bad`.

use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command::{ActiveModule, ModuleLimits, PreviousModule, Serving};
use bytes::Bytes;
use prost::Message;

use crate::deploy::plan::{self, Code, Job, Origin, Settings, Step, Subject};
use crate::deploy::{Deployment, Facts, Kind, Listed, Request};
use crate::desired::spec_hash;

/// What a backup has.
#[derive(Clone, Default)]
pub(super) struct State {
    row: Vec<u8>,
    /// Of the entry that has stored `row`.
    written_at: u64,
    pub(super) module: Option<ActiveModule>,
}

#[derive(Default)]
pub(super) struct World {
    pub(super) state: State,
    pub(super) entry: Option<ModuleSpec>,
    /// Whether no majority has the same files.
    pub(super) files_differ: bool,
    pub(super) has_successor: bool,
    pub(super) predecessor_removed_at: u64,
    pub(super) index: u64,
    restore: u64,
    /// The steps that were taken, in words.
    pub(super) said: Vec<String>,
}

pub(super) fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// The entry of a file with this code. `url:A` is a file at a URL that has the code `A`.
pub(super) fn entry(code: &str, config: &str, quota: Option<u64>, allow: &[&str]) -> ModuleSpec {
    let hash = Bytes::copy_from_slice(code.as_bytes());
    let spec = ModuleSpec {
        sha256: if code.starts_with("url:") { hash.clone() } else { Bytes::new() },
        hash,
        config: config.into(),
        limits: quota.map(|it| ModuleLimits { max_bytes: Some(it), ..<_>::default() }),
        allow: allow.iter().map(|id| (*id).into()).collect(),
        ..ModuleSpec::default()
    };
    ModuleSpec { spec_hash: spec_hash(&spec), ..spec }
}

pub(super) fn describe(Settings { config, limits }: &Settings) -> String {
    let quota = limits.and_then(|it| it.max_bytes).map(|bytes| format!(" quota={bytes}"));
    format!("{{{}}}{}", config.replace('\t', "=").replace('\n', " "), quota.unwrap_or_default())
}

impl World {
    pub(super) fn row(&self) -> Deployment {
        Deployment::decode(&self.state.row[..]).unwrap().stamp(self.state.written_at)
    }

    pub(super) fn facts(&self) -> Facts<'_> {
        let listed = Listed { entry: self.entry.as_ref(), wanted_by: "files" };
        Facts {
            files: (!self.files_differ).then_some(listed),
            module: self.state.module.as_ref(),
            restore: self.restore,
            has_successor: self.has_successor,
            predecessor_removed_at: self.predecessor_removed_at,
        }
    }

    pub(super) fn job(&self) -> Option<Job> {
        plan::job(&self.row(), self.restore)
    }

    pub(super) fn store(&mut self, row: &Deployment) {
        self.index += 1;
        self.state.row = row.encode_to_vec();
        self.state.written_at = self.index;
    }

    /// Takes all steps up to a review.
    pub(super) fn advance(&mut self) {
        for _ in 0..100 {
            match plan::next(&self.row(), &self.facts()) {
                Step::Log(row) => self.store(&row),
                Step::Configure(subject, settings) => self.configure(&subject, settings),
                Step::Stop => {
                    self.said.push("stopped".into());
                    self.state.module.iter_mut().for_each(|it| it.set_serving(Serving::Stopped));
                    self.store(&Deployment { restore: self.restore, ..Deployment::default() });
                }
                Step::Deploy(_) | Step::Idle => return,
            }
        }
        panic!("the leader would log entries for ever");
    }

    fn configure(&mut self, subject: &Subject, settings: Settings) {
        let is_accepted = !settings.config.contains("\tbad");
        let verb = if is_accepted { "configured" } else { "refused" };
        self.said.push(format!("{verb} {}", describe(&settings)));
        self.store(&self.row().with_verdict(subject, is_accepted, self.state.module.as_ref()));
        if is_accepted {
            let module = self.state.module.as_mut().unwrap();
            module.config = settings.config;
            module.limits = settings.limits;
        }
    }

    fn log_files(&mut self) {
        let row = self.row().with_files(&self.facts());
        if row != self.row() {
            self.store(&row);
        }
    }

    /// A push or a rollback, which may have been sent before.
    pub(super) fn ask(&mut self, request: Request) {
        self.log_files();
        if self.row().fate(request.id).is_none() {
            self.store(&self.row().with_request(request));
        }
    }

    pub(super) fn rollback(&self, id: u64) -> Option<Request> {
        let module = self.state.module.as_ref().filter(|it| it.serving() == Serving::Serving)?;
        Some(Request { id, ..Request::of(Kind::Rollback, module.previous.clone()?.hash, "ann") })
    }

    pub(super) fn retry(&mut self, is_named: bool, without: &[String]) -> bool {
        self.log_files();
        let retried = self.row().with_retry(&self.facts(), is_named, without);
        retried.inspect(|row| self.store(row)).is_some()
    }

    /// Ends the review of the present job.
    pub(super) fn decide(&mut self, is_accepted: bool) {
        let job = self.job().expect("a version is under review");
        let code = match job.code {
            Code::Hash(hash) => hash,
            Code::Download(file) => file.slice("url:".len()..),
            Code::BuiltIn => "built-in".into(),
        };
        if let Some(row) = self.row().with_unchanged_download(&code) {
            self.said.push("the file has no new code".into());
            return self.store(&row);
        }

        let subject = Subject::Request { code: code.clone() };
        self.store(&self.row().with_verdict(&subject, is_accepted, self.state.module.as_ref()));
        if is_accepted {
            self.activate(code, job.origin);
        }
    }

    fn activate(&mut self, hash: Bytes, origin: Origin) {
        let old = self.state.module.take();
        let kept = old.clone().unwrap_or_default();
        let Settings { config, limits } = match (origin, &kept.previous) {
            (Origin::File(settings), _) => settings,
            (Origin::Rollback, Some(previous)) if previous.hash == hash => {
                Settings { config: previous.config.clone(), limits: kept.limits }
            }
            _ => Settings { config: kept.config, limits: kept.limits },
        };
        let previous = match old.filter(|old| old.hash != hash) {
            Some(old) => {
                Some(PreviousModule { hash: old.hash, config: old.config, ..<_>::default() })
            }
            None => kept.previous,
        };
        self.state.module = Some(ActiveModule { hash, config, limits, previous, ..<_>::default() });
    }

    pub(super) fn restore(&mut self, backup: State) {
        self.state = backup;
        self.index += 100;
        self.restore = self.index;
    }
}
