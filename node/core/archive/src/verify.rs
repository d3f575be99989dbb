//! Checks a backup or an archive, without a cluster.

use balsa_engine::state_machine::Contents;
use balsa_engine::wasm::Engine;
use balsa_protocol::admin::LogPosition;

use crate::choice::UNARCHIVED_MS;
use crate::prefetch::Logs;
use crate::store::Kind;
use crate::{
    Archive, Backup, Error, History, Input, LogFile, MAY_BE_OLD, Name, Observer, Point, Replay,
    Scratch, Work,
};

#[derive(Debug, Default)]
pub struct Report {
    pub problems: Vec<String>,
    pub warnings: Vec<String>,
}

/// What a single file has.
#[derive(Debug)]
pub enum Found {
    Backup { cluster_id: String, contents: Box<Contents> },
    Log { after: u64, end: LogPosition },
}

struct Check<'a> {
    observer: &'a mut dyn Observer,
    report: Report,
    /// The store has failed, or the key is missing. Each file would say so again.
    is_stuck: bool,
}

/// Reads all files. With an engine, it also replays all histories from their first backups, and
/// needs a thread that can run modules.
pub fn archive(archive: &Archive, engine: Option<Engine>, observer: &mut dyn Observer) -> Report {
    let mut check = Check::new(observer);
    archive.histories.iter().for_each(|history| check.history(archive, history, engine.clone()));
    check.passes(archive.history_at(None));
    check.report
}

/// Does what a restore of the archive's end does, in temporary files. It needs a thread that can
/// run modules.
pub fn restore(archive: &Archive, engine: Engine, observer: &mut dyn Observer) -> Report {
    let mut check = Check::new(observer);
    let restored = check.restore(archive, engine);
    check.passes(restored);
    check.report
}

/// Installs a backup in temporary files, or checks a file of the log.
pub fn file(
    opened: Result<Input, Error>,
    engine: Engine,
    observer: &mut dyn Observer,
) -> (Option<Found>, Report) {
    let mut check = Check::new(observer);
    let found = opened.and_then(|input| check.file(input, engine));
    (check.passes(found), check.report)
}

impl<'a> Check<'a> {
    fn new(observer: &'a mut dyn Observer) -> Self {
        Self { observer, report: Report::default(), is_stuck: false }
    }

    fn passes<T>(&mut self, result: Result<T, Error>) -> Option<T> {
        match result {
            Ok(value) => return Some(value),
            Err(error) => {
                self.is_stuck |= matches!(error, Error::NoKey(_))
                    || matches!(&error, Error::Store(it) if matches!(it.kind, Kind::Failed));
                let rest = if self.is_stuck { "; the check ends here" } else { "" };
                self.report.problems.push(format!("{error}{rest}"));
            }
        }
        None
    }

    fn file(&mut self, mut input: Input, engine: Engine) -> Result<Found, Error> {
        if LogFile::is_in(&mut input)? {
            let log = LogFile::read(input)?;
            return Ok(Found::Log { after: log.after().index, end: log.end().clone() });
        }
        let backup = Backup::open(input)?;
        let header = backup.header.clone();
        let mut scratch = Scratch::new(engine)?;
        let contents = backup.verify_and_install(&mut scratch.machine, self.observer)?;
        self.report.warnings.extend(header.is_stale.then(|| MAY_BE_OLD.to_owned()));
        Ok(Found::Backup { cluster_id: header.cluster_id, contents: contents.into() })
    }

    fn restore(&mut self, archive: &Archive, engine: Engine) -> Result<(), Error> {
        let history = archive.history_of_meant_cluster(None)?;
        if let Some(doubt) = archive.doubt_of_end(history)? {
            if !archive.grows(history)? {
                return Err(doubt);
            }
            let why = "not all nodes are known to share this archive. The leader writes here now, \
                       but a restore needs `--until`; see `balsa status`";
            self.report.warnings.push(why.into());
        }

        let mut scratch = Scratch::new(engine)?;
        Replay::begin(archive, history, None, None, &mut scratch.machine, self.observer).map(drop)
    }

    fn history(&mut self, archive: &Archive, history: &History, engine: Option<Engine>) {
        let (folder, problems) = (&history.place, self.report.problems.len());
        let ignored = |name| format!("{folder}/{name} is no file of an archive, and is ignored");
        self.report.warnings.extend(history.strangers.iter().map(ignored));
        self.logs(archive, history);
        let backups = history.backups.iter().filter_map(|name| {
            if self.is_stuck {
                return None;
            }
            let read =
                archive.open_backup(history, name).and_then(|backup| backup.verify(self.observer));
            let contents = self.passes(read)?;
            self.passes(history.expect_name(name, &Name::of_backup(&contents.progress)))?;
            Some(contents)
        });
        let backups: Vec<_> = backups.collect();
        // Without the key, only its size can show that.
        if self.is_stuck || self.report.problems.len() == problems {
            let cut = history.head.as_ref().and_then(|it| history.cut_short(it.sized_backup()?));
            self.report.problems.extend(cut.map(|why| format!("{folder}: {why}")));
        }
        let Some((first, last)) = history.span() else {
            return self.report.warnings.push(format!("{folder} has no backup"));
        };
        let holes = history.holes(first, &history.logs).map(|hole| hole.to_string());
        self.report.problems.extend(holes);
        let reached = history.logs.last().filter(|log| log.last > first.last).unwrap_or(first);
        if reached.last < last.last {
            let is_late = last.time_ms.saturating_sub(reached.time_ms) > UNARCHIVED_MS;
            let list = if is_late { &mut self.report.problems } else { &mut self.report.warnings };
            list.push(history.missing(reached.last + 1, last.last).to_string());
        }
        self.report.problems.extend(history.lost_end().map(|lost| lost.to_string()));
        if let Some(engine) = engine
            && !self.is_stuck
            && self.report.problems.len() == problems
        {
            let replayed = self.replay(archive, history, &backups, engine);
            self.passes(replayed);
        }
    }

    fn logs(&mut self, archive: &Archive, history: &History) {
        self.observer.begin(Work::ReadLog(history.logs.iter().map(Name::entries).sum()));
        let (mut logs, mut end) = (Logs::new(archive, history, history.logs.clone()), None);
        while !self.is_stuck
            && let Some((name, log)) = logs.next()
        {
            self.observer.advance(name.entries() as usize);
            let Some(log) = self.passes(log) else { continue };
            if end.replace(log.end().clone()).is_some_and(|it| contradict(&it, log.after())) {
                let why = "it is of another history than the file before it";
                self.report.problems.push(history.refuse(&name, why).to_string());
            }
        }
    }

    /// Replays all from the first backup, and compares the state with each later one.
    fn replay(
        &mut self,
        archive: &Archive,
        history: &History,
        backups: &[Contents],
        engine: Engine,
    ) -> Result<(), Error> {
        let mut scratch = Scratch::new(engine)?;
        let (machine, first) = (&mut scratch.machine, Some(Point::Index(0)));
        let mut replay = Replay::begin(archive, history, first, None, machine, self.observer)?;
        for (name, backup) in history.backups.iter().zip(backups).skip(1) {
            replay.run(Some(Point::Index(name.last)), machine, self.observer)?;
            let view = machine.reader().view();
            if view.index() == name.last && view.state_hash()? != backup.state {
                return Err(history.refuse(name, "the log before it leads to another state"));
            }
        }
        replay.run(None, machine, self.observer)
    }
}

/// Whether they say different things of one entry. A writer may not have known its digest.
fn contradict(a: &LogPosition, b: &LogPosition) -> bool {
    let has_digests = !a.digest.is_empty() && !b.digest.is_empty();
    a.index == b.index
        && ((a.term, a.time_ms) != (b.term, b.time_ms) || has_digests && a.digest != b.digest)
}
