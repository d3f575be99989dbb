//! Applies a history to a state, as the cluster did, and compares the digests.

use std::collections::VecDeque;

use balsa_engine::state_machine::StateMachine;
use balsa_engine::wasm::HostFault;
use balsa_protocol::raft::Entry;

use crate::log_file::Logged;
use crate::prefetch::Logs;
use crate::{Archive, Error, History, Name, Observer, Point, Work};

/// Entries that are applied at once. The state machine knows the digests of many more.
const BATCH_ENTRIES: usize = 1024;

/// The entries that are still to be applied. It needs a thread that can run modules.
#[derive(Debug)]
pub struct Replay<'a> {
    history: &'a History,
    until: Option<Point>,
    unread: Logs<'a>,
    /// The file that was read last, and the rest of its entries.
    file: Name,
    entries: VecDeque<Logged>,
    /// The last index whose digest is known to be the cluster's.
    pub verified: u64,
    /// A digest since then that differs. It may be that of a node which had gone wrong: each digest
    /// covers all entries before it, so a later one that agrees settles it.
    doubt: Option<Error>,
}

impl<'a> Replay<'a> {
    /// Brings `machine` to `start`, or to the first backup if that is later. No point is the end of
    /// the history, which must have a backup.
    pub fn begin(
        archive: &'a Archive,
        history: &'a History,
        start: Option<Point>,
        until: Option<Point>,
        machine: &mut StateMachine,
        observer: &mut dyn Observer,
    ) -> Result<Self, Error> {
        let file = history.backup_before(start).expect("the caller has checked that");
        let unread = history.logs_after(file, until)?;
        archive.open_backup(history, file)?.install(machine, observer)?;
        history.expect_name(file, &Name::of_backup(machine.progress()))?;
        let total = unread.last().unwrap_or(file).last.saturating_sub(file.last);
        observer.begin(Work::Replay(total));
        let (unread, file) = (Logs::new(archive, history, unread), *file);
        let (entries, verified, doubt) = (VecDeque::new(), file.last, None);
        let mut replay = Self { history, until, unread, file, entries, verified, doubt };
        replay.run(start, machine, observer)?;
        Ok(replay)
    }

    /// Applies all entries up to a point.
    pub fn run(
        &mut self,
        point: Option<Point>,
        machine: &mut StateMachine,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        self.run_while(point, |_| true, machine, observer)?;
        if point == self.until { self.end() } else { Ok(()) }
    }

    /// Like [`run`](Self::run), but it stops before an entry that is not wanted. It leaves digests
    /// that differ to [`settle`](Self::settle).
    pub fn run_while(
        &mut self,
        point: Option<Point>,
        is_wanted: impl Fn(&Entry) -> bool,
        machine: &mut StateMachine,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        loop {
            let mut batch = self.next(BATCH_ENTRIES, point, machine)?;
            batch.truncate(batch.iter().take_while(|entry| is_wanted(entry)).count());
            match machine.apply(&batch, &mut |_, _| ()).map_err(|fault| self.failed(&fault))? {
                0 => return Ok(()),
                count => self.applied(count, machine, observer),
            }
        }
    }

    /// Ends a replay early. It goes on until a digest shows that its states were the cluster's.
    pub fn settle(
        mut self,
        machine: &mut StateMachine,
        observer: &mut dyn Observer,
    ) -> Result<(), Error> {
        let index = machine.progress().index();
        let apply = |entry, machine: &mut StateMachine| machine.apply(&[entry], &mut |_, _| ());
        while self.verified < index && self.step(machine, observer, apply)?.is_some() {}
        Ok(())
    }

    /// Lets `apply` apply one entry. `None` at the end.
    pub fn step<T>(
        &mut self,
        machine: &mut StateMachine,
        observer: &mut dyn Observer,
        apply: impl FnOnce(Entry, &mut StateMachine) -> Result<T, HostFault>,
    ) -> Result<Option<T>, Error> {
        let Some(entry) = self.next(1, None, machine)?.pop() else {
            return self.end().map(|()| None);
        };
        let step = apply(entry, machine).map_err(|fault| self.failed(&fault))?;
        self.applied(1, machine, observer);
        Ok(Some(step))
    }

    /// The next entries, all of one file. They stay until they are [applied](Self::applied).
    fn next(
        &mut self,
        count: usize,
        point: Option<Point>,
        machine: &mut StateMachine,
    ) -> Result<Vec<Entry>, Error> {
        machine.checkpoint_if_due().map_err(|fault| self.failed(&fault))?;
        let (index, time_ms) = (machine.progress().index(), machine.progress().time_ms);
        while self.entries.is_empty()
            && let Some((file, log)) = self.unread.next()
        {
            self.file = file;
            let entries = log?.into_entries();
            self.entries.extend(entries.filter(|logged| logged.entry.index > index));
        }
        let is_wanted = |it: &&Logged| {
            let mut points = point.iter().chain(&self.until);
            points.all(|point| point.includes(it.entry.index, it.time_ms.max(time_ms)))
        };
        let wanted = self.entries.iter().take(count).take_while(is_wanted);
        Ok(wanted.map(|logged| logged.entry.clone()).collect())
    }

    fn applied(&mut self, count: usize, machine: &StateMachine, observer: &mut dyn Observer) {
        let reader = machine.reader();
        for logged in self.entries.drain(..count).filter(|logged| !logged.digest.is_empty()) {
            let index = logged.entry.index;
            let note = if reader.digest_at(index).is_some_and(|it| it.0.starts_with(&logged.digest))
            {
                self.verified = index;
                let Some(_) = self.doubt.take() else { continue };
                format!("the digests agree again at index {index}: the followed node was wrong")
            } else if self.doubt.is_none() {
                let why = format!(
                    "after entry {index}, the digest here is not the one that was archived; they \
                     agree up to index {}",
                    self.verified
                );
                self.doubt = Some(self.history.refuse(&self.file, why));
                format!("warning: the digests differ at index {index}; a later one must agree")
            } else {
                continue;
            };
            observer.note(&note);
        }
        observer.advance(count);
    }

    fn end(&mut self) -> Result<(), Error> {
        self.doubt.take().map_or(Ok(()), Err)
    }

    fn failed(&self, fault: &HostFault) -> Error {
        self.history.refuse(&self.file, format!("it cannot be replayed here: {fault}"))
    }
}
