//! Prints all rows of a cluster, and then their changes.
//!
//! The log has commands, not rows, so it is replayed on a copy of the state. The output is a series
//! of transactions, which each lead from one [`Position`] to the next. Whenever the way from the
//! reader's position is not known, the next transaction replaces all rows.

mod chosen;
mod cluster;
mod json;
mod position;
mod postgresql;
mod schema;
mod state;
mod tally;

use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use balsa_archive::follow::{Source, SourceError};
use balsa_engine::state_machine::SnapshotError;
use balsa_engine::wasm::{Engine, HostFault};
use balsa_protocol::admin::CommittedEntry;
use tokio::runtime::Handle;

use self::chosen::Chosen;
use self::cluster::Cluster;
pub use self::position::{NotAPosition, Position};
use self::state::{Directory, State};
use crate::{Row, SelectError, Selection, Table};

/// Between two transactions without rows. They keep the reader's position within the log.
const HEARTBEAT: Duration = Duration::from_secs(2);
/// Entries that are applied at once. The state machine knows the digests of many more.
const BATCH_ENTRIES: usize = 1024;

#[derive(Debug, Clone)]
pub struct Options {
    /// Keeps the copy of the state between runs.
    pub directory: PathBuf,
    pub selection: Selection,
    pub format: Format,
    /// What the reader has already.
    pub after: Option<Position>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// A transaction for each command.
    Jsonl,
    /// For `psql`. Commands that arrive together share a transaction.
    Sql,
}

/// Why following has ended.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Source(#[from] SourceError),
    #[error(transparent)]
    Select(#[from] SelectError),
    #[error("the reader takes no more changes: {0}")]
    Output(#[from] io::Error),
    #[error("cannot use {}: {error}", .path.display())]
    Directory { path: PathBuf, error: io::Error },
    #[error("another `balsa export --follow` uses {}", .0.display())]
    Locked(PathBuf),
    #[error(transparent)]
    Backup(#[from] SnapshotError),
    #[error("the log cannot be replayed here: {0}")]
    Engine(#[from] HostFault),
    #[error(
        "after entry {0}, the state here is not the cluster's; use the nodes' release of balsa, \
         and start without --after"
    )]
    Diverged(u64),
    #[error(
        "the copy is at index {} of the history {}, which the cluster does not have: it was \
         restored, or is another one. To replace the copy, start without --after; in PostgreSQL, \
         first run `DELETE FROM balsa_follow.position`", .0.index, .0.history
    )]
    OtherHistory(Position),
}

/// Spells transactions. A table is named by its place in the last call of `define`.
trait Sink {
    fn define(&mut self, tables: &[&Table]);
    /// Without `from`, the transaction replaces all tables.
    fn begin(&mut self, from: Option<&Position>, to: &Position, time_ms: u64) -> io::Result<()>;
    fn row(&mut self, table: usize, change: Change, row: &Row) -> io::Result<()>;
    fn commit(&mut self) -> io::Result<()>;
    /// Between transactions: returns once the reader has taken all output, if that can be known.
    fn wait_for_reader(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Insert,
    Update,
    Delete,
}

struct Follower<'a> {
    options: &'a Options,
    cluster: Cluster<'a>,
    sink: Box<dyn Sink + 'a>,
    note: &'a dyn Fn(String),
    /// Where the reader is, once it has read all.
    printed: Option<Position>,
    printed_at: Instant,
    /// Whether the next transaction must replace all rows.
    is_stale: bool,
}

/// Ends only with an error. It needs a thread that can run modules, outside of `runtime`.
/// `has_unread` says whether `out` is a pipe with bytes that its reader has not taken.
pub fn run(
    source: &dyn Source,
    runtime: Handle,
    engine: &Engine,
    options: &Options,
    out: &mut dyn Write,
    has_unread: &dyn Fn() -> bool,
    note: &dyn Fn(String),
) -> Result<std::convert::Infallible, Error> {
    let directory = Directory::lock(&options.directory)?;
    let cluster = Cluster::new(source, runtime, note);
    let mut sink: Box<dyn Sink> = match options.format {
        Format::Jsonl => Box::new(json::Json::new(out)),
        Format::Sql => Box::new(postgresql::Script::new(out, has_unread, note)?),
    };
    // While a database is down, its position cannot be read either. That must not cost the state.
    sink.wait_for_reader()?;
    if options.after.is_none() && directory.has_state() {
        note("warning: --after has no position; all rows are sent again".into());
    }
    let printed = options.after.clone();
    let mut follower = Follower {
        options,
        cluster,
        sink,
        note,
        printed,
        printed_at: Instant::now(),
        is_stale: false,
    };
    let mut gap = options.after.as_ref().map(|it| follower.resume(&directory, engine, it));
    loop {
        let why = gap.transpose()?;
        follower.expect_history()?;
        if let Some(why) = why {
            note(format!("warning: {why}; all rows are sent again"));
        }
        note("copying the state, and compiling its modules".into());
        let state = follower.cluster.download(&directory, engine)?;
        gap = Some(follower.start(state));
    }
}

impl Follower<'_> {
    /// The reader may have the only trace of what a restore has lost, so its user must decide.
    fn expect_history(&self) -> Result<(), Error> {
        let now = self.cluster.now()?;
        self.expect_before(&now.cluster_id, now.index)
    }

    fn expect_before(&self, history: &str, index: u64) -> Result<(), Error> {
        let other = self.printed.clone().filter(|it| it.history != history || it.index > index);
        other.map_or(Ok(()), |it| Err(Error::OtherHistory(it)))
    }

    /// Prints all rows, and [follows](Self::follow).
    fn start(&mut self, state: State) -> Result<String, Error> {
        self.expect_before(&state.history, state.index())?;
        let chosen = Chosen::new(&state.view(), &self.options.selection)?;
        self.expire(&state, &chosen)?;
        self.follow(state, chosen)
    }

    /// Brings the kept state to the reader's position, and [follows](Self::follow).
    fn resume(
        &mut self,
        directory: &Directory,
        engine: &Engine,
        after: &Position,
    ) -> Result<String, Error> {
        self.expect_history()?;
        let mut state = match directory.open(engine) {
            Ok(state) if state.history == after.history && state.index() <= after.index => state,
            Ok(_) => return Ok(format!("the kept state does not lead to index {}", after.index)),
            Err(error) => return Ok(format!("there is no kept state ({error})")),
        };
        while state.index() < after.index {
            let response = self.cluster.entries_after(state.end())?;
            if !response.gap.is_empty() {
                return Ok(response.gap);
            }
            let count = (after.index - state.index()).min(response.entries.len() as u64);
            let mut rest = &response.entries[..count as usize];
            while !rest.is_empty() {
                state.apply(&mut rest, BATCH_ENTRIES)?;
                if state.is_save_due() {
                    state.save()?;
                }
            }
        }
        let chosen = match Chosen::new(&state.view(), &self.options.selection) {
            Ok(chosen) if Position::of(&state, &chosen) == *after => chosen,
            _ => return Ok("that position is of other tables, or of another release".into()),
        };
        self.sink.define(&chosen.tables());
        (self.note)(format!("resuming after index {}", after.index));
        self.follow(state, chosen)
    }

    /// Prints changes up to a gap, and returns its reason.
    fn follow(&mut self, mut state: State, mut chosen: Chosen) -> Result<String, Error> {
        loop {
            let response = self.cluster.entries_after(state.end())?;
            if !response.gap.is_empty() {
                return Ok(response.gap);
            }
            let mut rest = &response.entries[..];
            while !rest.is_empty() {
                self.step(&mut state, &mut chosen, &mut rest)?;
                self.save_if_due(&mut state, &chosen)?;
            }
            if self.is_stale {
                if chosen.converting(&state.view())?.is_none() {
                    self.print_all(&state, &chosen)?;
                }
            } else if self.printed_at.elapsed() >= HEARTBEAT {
                self.begin(&state, &chosen)?;
                self.commit()?;
            }
        }
    }

    /// A reader that takes a transaction has stored the one that was waited for the last time, and
    /// so has reached the checkpoint that is written now.
    fn save_if_due(&mut self, state: &mut State, chosen: &Chosen) -> Result<(), Error> {
        if !state.is_save_due() {
            return Ok(());
        }
        if !self.is_stale {
            self.begin(state, chosen)?;
            self.commit()?;
            self.sink.wait_for_reader()?;
        }
        Ok(state.save()?)
    }

    /// Takes the entries of one transaction, and prints it if rows have changed.
    fn step(
        &mut self,
        state: &mut State,
        chosen: &mut Chosen,
        entries: &mut &[CommittedEntry],
    ) -> Result<(), Error> {
        let before = state.view();
        let count = if self.options.format == Format::Sql { BATCH_ENTRIES } else { 1 };
        let written = state.apply(entries, count)?;
        let after = state.view();
        if !chosen.has_modules_of(&after) {
            let old = std::mem::replace(chosen, Chosen::new(&after, &self.options.selection)?);
            if old.schema != chosen.schema || chosen.converting(&after)?.is_some() {
                (self.note)("warning: the schema has changed; all rows are sent again".into());
                return self.expire(state, chosen);
            }
        }
        if self.is_stale {
            return Ok(());
        }
        let mut has_begun = false;
        let tally = chosen.changes(&written, &before, &after, |table, change, row| {
            if !has_begun {
                self.begin(state, chosen)?;
                has_begun = true;
            }
            Ok(self.sink.row(table, change, row)?)
        })?;
        tally.warnings(state.index()).for_each(self.note);
        if has_begun { self.commit() } else { Ok(()) }
    }

    /// Has all rows printed, now or after their conversion: half of one would give wrong numbers.
    fn expire(&mut self, state: &State, chosen: &Chosen) -> Result<(), Error> {
        let Some(module) = chosen.converting(&state.view())? else {
            return self.print_all(state, chosen);
        };
        (self.note)(format!("warning: nothing is sent until {module} has converted its rows"));
        self.is_stale = true;
        Ok(())
    }

    fn print_all(&mut self, state: &State, chosen: &Chosen) -> Result<(), Error> {
        self.sink.define(&chosen.tables());
        self.printed = None;
        self.is_stale = false;
        self.begin(state, chosen)?;
        let tally = chosen
            .scan(&state.view(), |table, row| Ok(self.sink.row(table, Change::Insert, row)?))?;
        self.commit()?;
        tally.warnings(state.index()).for_each(self.note);
        (self.note)(format!("sent all rows at index {}; following", state.index()));
        Ok(())
    }

    fn begin(&mut self, state: &State, chosen: &Chosen) -> io::Result<()> {
        let to = Position::of(state, chosen);
        let from = self.printed.replace(to.clone());
        self.sink.begin(from.as_ref(), &to, state.view().progress().time_ms)
    }

    fn commit(&mut self) -> Result<(), Error> {
        self.sink.commit()?;
        self.printed_at = Instant::now();
        Ok(())
    }
}
