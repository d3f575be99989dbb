//! All that a data directory remembers of its volume: the file `origin`, and the mark of a running
//! node.
//!
//! `origin` has its own time of birth, so a copy of the file contradicts itself.
//!
//! The mark is the length of the file `lock`. Changing that needs no space, so a node on a full
//! disk can still stop cleanly. Also, every earlier release truncates `lock` when it starts. So
//! after a downgrade, no mark says that a node runs which has long been stopped.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use balsa_protocol::ids::ClusterId;
use serde::{Deserialize, Serialize};

use super::{Claim, ClaimAnswer, Evidence};
use crate::meta::{self, Error, LOCK, io_error};

pub(super) const FILE: &str = "origin";

/// The contents of the file, and the mark. Unknown keys are ignored.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Record {
    /// As text, because TOML has only 64 bits.
    born_ns: Option<String>,
    /// The last one that was known.
    claim: Option<Claim>,
    /// It counts only with the mark.
    verdict: Option<Disqualification>,
    /// The last node in the directory has not stopped cleanly.
    #[serde(skip)]
    is_marked: bool,
}

/// What a record and the present evidence say about a directory.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Judgement {
    /// Or there is no evidence.
    Original,
    /// With the sign of the copy.
    StoppedCopy(String),
    Waits(Disqualification),
}

/// The node must not vote under its id any more.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Disqualification {
    /// The cause, as a sentence without a full stop.
    pub(super) why: String,
    /// Why the last start could not use the log or the state.
    pub(super) damage: Option<String>,
    pub(super) order: Option<Order>,
}

impl Disqualification {
    /// For a directory that shows this `sign` of a copy, and was not stopped cleanly.
    pub(super) fn of_copy(sign: &str) -> Self {
        let why = format!("this data directory is a copy of a running node's: {sign}");
        Self { why, ..Self::default() }
    }
}

/// What the next start does before it opens the directory.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Order {
    /// Recovers the node, as the only voter of this cluster.
    Lead(ClusterId),
    /// Deletes the node's data.
    Delete,
    /// Moves the node's data into the subdirectory of this name.
    Keep(String),
}

impl Record {
    /// A file that is missing, unreadable or damaged says nothing.
    pub(super) fn load(dir: &Path) -> Self {
        let text = fs::read_to_string(dir.join(FILE)).unwrap_or_default();
        let whole = text.split_once('\n').filter(|(_, rest)| meta::seal(rest) == text);
        let stored: Self =
            whole.and_then(|(_, rest)| toml::from_str(rest).ok()).unwrap_or_default();
        Self { is_marked: fs::metadata(dir.join(LOCK)).is_ok_and(|file| file.len() > 0), ..stored }
    }

    pub(super) fn has_claim(&self) -> bool {
        self.claim.is_some()
    }

    /// Whether another claim would make the node wait.
    pub(super) fn depends_on_claim(&self) -> bool {
        self.is_marked && self.has_claim()
    }

    /// Whether nothing could show that a directory with this record is a copy.
    pub(super) fn is_blank(&self) -> bool {
        self.born_ns.is_none() && self.claim.is_none()
    }

    pub(super) fn judge(self, dir: &Path, now: &Evidence) -> Judgement {
        let sign = self.sign_of_copy(dir, now);
        if !self.is_marked {
            return sign.map_or(Judgement::Original, Judgement::StoppedCopy);
        }
        // An order was for the original. In a copy, it would start a recovery by itself.
        let verdict = sign.as_deref().map(Disqualification::of_copy).or(self.verdict);
        verdict.map_or(Judgement::Original, Judgement::Waits)
    }

    /// What shows that `dir` is a copy of the directory in which this was stored.
    pub(super) fn sign_of_copy(&self, dir: &Path, now: &Evidence) -> Option<String> {
        if let (Some(old), ClaimAnswer::Known(new)) = (&self.claim, &now.claim)
            && new.uid != old.uid
        {
            return Some(format!(
                "its volume claim has the UID {} and the volume {}, not {} and {}",
                new.uid, new.volume, old.uid, old.volume
            ));
        }
        let born_ns = (now.birth_time)(&dir.join(FILE))?.to_string();
        (*self.born_ns.as_ref()? != born_ns).then(|| "its files were created anew".into())
    }

    /// This, unless it describes another volume than that of `dir`.
    fn of_same_volume(self, dir: &Path, now: &Evidence) -> Option<Self> {
        self.sign_of_copy(dir, now).is_none().then_some(self)
    }
}

/// Stores the evidence of a node that does not wait. On a full disk, the old file stays if it is
/// still true. Otherwise it is removed, because with the mark, a crash would look like a copy.
pub(super) fn renew(dir: &Path, now: &Evidence) -> Result<(), Error> {
    store(dir, now, None).or_else(|_| match Record::load(dir).of_same_volume(dir, now) {
        Some(Record { verdict: None, .. }) => Ok(()),
        _ => remove(dir),
    })
}

/// Durably replaces the file with a new one, which describes the present volume.
pub(super) fn store(
    dir: &Path,
    now: &Evidence,
    verdict: Option<Disqualification>,
) -> Result<(), Error> {
    let claim = match &now.claim {
        ClaimAnswer::Absent => None,
        ClaimAnswer::Unknown(_) => {
            Record::load(dir).of_same_volume(dir, now).and_then(|it| it.claim)
        }
        ClaimAnswer::Known(claim) => Some(claim.clone()),
    };

    // `replace` writes into this file, and renames it. Neither changes its time of birth.
    let new = dir.join(format!("{FILE}.new"));
    File::create(&new).map_err(io_error("create", &new))?;
    let born_ns = (now.birth_time)(&new).map(|time| time.to_string());

    let record = Record { born_ns, claim, verdict, ..Record::default() };
    let text = toml::to_string(&record).expect("texts are valid TOML");
    meta::replace(dir, FILE, &meta::seal(&text))
}

/// Durably removes the file, which also works on a full disk.
pub(super) fn remove(dir: &Path) -> Result<(), Error> {
    let path = dir.join(FILE);
    match fs::remove_file(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(io_error("remove", &path)).and_then(|()| meta::sync_dir(dir)),
    }
}

/// Durably sets or clears the mark.
pub(super) fn mark(dir: &Path, runs: bool) -> Result<(), Error> {
    let (file, path) = (meta::open_lock(dir)?, dir.join(LOCK));
    file.set_len(runs.into()).and_then(|()| file.sync_all()).map_err(io_error("write", &path))
}
