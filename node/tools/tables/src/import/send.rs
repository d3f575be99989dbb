//! Sends the rows of a file in batches, from where an earlier run has stopped.

use std::collections::VecDeque;

use balsa_protocol::admin::edit_failure::Kind;
use balsa_protocol::admin::{EditFailure, EditRowsRequest};
use balsa_protocol::command::Migrations;
use balsa_sdk::abi::{Mode, RowEdit};
use bytes::Bytes;

use super::check::Checked;
use super::encoder::has_expired;
use super::position::{self, Prefix};
use super::spelling::shown;
use super::spool::Spooled;
use super::{Error, Imported, Observer, Options, Target, counters};
use crate::{Row, Table};

const FIRST_ROWS: usize = 64;
/// Other commands wait while a batch runs.
const ROWS_MAX: usize = 4096;
const BYTES_MAX: usize = 512 << 10;

pub(super) async fn send(
    target: &Target<'_>,
    file: &mut Checked<'_>,
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<Imported, Error> {
    let imported = file.summary();
    let Some(first) = file.spool.rows()?.next().transpose()? else { return Ok(imported) };
    let mode = match options.overwrites {
        _ if counters::only_rises(file.table, options) => Mode::Raise,
        true => Mode::Overwrite,
        false => Mode::Insert,
    };
    let question = question(target, &first);
    let position = target.edit(&question, observer).await?.position;
    let mut sender = Sender { target, observer, id: question.import_id, mode, position, imported };
    let mut resumes = !options.starts_again && mode != Mode::Raise;
    loop {
        let sent = if resumes { sender.sent(file)? } else { Some(Prefix::default()) };
        let Some(sent) = sent else {
            sender.observer.note(&format!(
                "{}: an earlier run has imported it; --again sends it once more",
                file.name
            ));
            break;
        };
        if sender.send_rest(file, sent).await? {
            break;
        }
        resumes = true;
    }
    let Imported { rows, changed, unchanged, expired, .. } = sender.imported;
    if expired > 0 {
        sender.observer.note(&format!("{}: {expired} expired, and left out", file.name));
    }
    if mode == Mode::Raise && options.overwrites && unchanged > 0 {
        let name = &file.table.name;
        sender.observer.note(&format!("{name} only rises here; `balsa module edit` can lower it"));
    }
    Ok(Imported { earlier: rows.saturating_sub(changed + unchanged + expired), ..sender.imported })
}

/// A run that has sent the first rows of a file, or all.
pub(super) struct EarlierRun {
    pub(super) is_finished: bool,
    /// Those that the module declared then, if the cluster has recorded them.
    pub(super) migrations: Option<Migrations>,
}

pub(super) async fn earlier_run(
    target: &Target<'_>,
    file: &mut Checked<'_>,
    observer: &mut dyn Observer,
) -> Result<Option<EarlierRun>, Error> {
    let Some(first) = file.spool.rows()?.next().transpose()? else { return Ok(None) };
    let answer = target.edit(&question(target, &first), observer).await?;

    let sent = rows_before(answer.position, file)?;
    let is_finished = sent.end() == answer.position;
    let is_of_file = is_finished || sent.count > 0 && sent.position() == answer.position;
    let migrations = answer.position_migrations;
    Ok(is_of_file.then_some(EarlierRun { is_finished, migrations }))
}

/// Fails if `--overwrite` would skip a finished file. Its rows may have changed since, and the
/// operator may want them back, or may only be repeating a command. A file before one that has
/// stopped halfway belongs to the run that is resumed.
pub(super) async fn check_repetition(
    target: &Target<'_>,
    files: &mut [Checked<'_>],
    options: &Options,
    observer: &mut dyn Observer,
) -> Result<(), Error> {
    let mut finished = Vec::new();
    for file in files.iter_mut().filter(|file| !counters::only_rises(file.table, options)) {
        match earlier_run(target, file, observer).await? {
            Some(run) if run.is_finished => finished.push(file.name.clone()),
            Some(_) => finished.clear(),
            None => {}
        }
    }

    if finished.is_empty() {
        return Ok(());
    }
    Err(Error::Usage(format!(
        "an earlier run has imported all rows of {}, and they may have changed since; pass \
         --again to overwrite them once more, or else import only the other files",
        finished.join(", ")
    )))
}

/// Asks for the position of a file. Neither a new name nor a mended row changes its first key.
fn question(target: &Target<'_>, first: &Spooled) -> EditRowsRequest {
    let import_id = Bytes::copy_from_slice(blake3::hash(&first.key).as_bytes());
    EditRowsRequest { import_id, ..target.request(Vec::new()) }
}

fn rows_before(position: u64, file: &mut Checked<'_>) -> Result<Prefix, Error> {
    let count = position::count(position).map_or(usize::MAX, |it| it as usize);
    let mut rows = Prefix::default();
    for row in file.spool.rows()?.take(count) {
        rows.add(&row?);
    }
    Ok(rows)
}

struct Sender<'a> {
    target: &'a Target<'a>,
    observer: &'a mut dyn Observer,
    id: Bytes,
    mode: Mode,
    /// As the cluster has last told it.
    position: u64,
    imported: Imported,
}

impl Sender<'_> {
    /// The rows that the cluster has got. `None` if this import is finished.
    fn sent(&self, file: &mut Checked<'_>) -> Result<Option<Prefix>, Error> {
        let sent = rows_before(self.position, file)?;
        match position::count(self.position) {
            None => Ok((sent.end() != self.position).then(Prefix::default)),
            Some(count) if count == 0 || sent.position() == self.position => Ok(Some(sent)),
            Some(count) => Err(Error::Usage(format!(
                "{}: an import with the same first key has stopped after {count} rows, and this \
                 file begins with other rows; to go on, use that file and its options, or start \
                 at the first row with --again",
                file.name
            ))),
        }
    }

    /// Returns `false` if another run has moved the position, as a killed one's last batch can.
    async fn send_rest(&mut self, file: &mut Checked<'_>, mut sent: Prefix) -> Result<bool, Error> {
        let total = file.spool.count;
        let mut rows = file.spool.rows()?;
        rows.by_ref().take(sent.count as usize).try_for_each(|row| row.map(drop))?;
        self.observer.sending(total - sent.count);
        let mut batch = Batch::default();
        let mut size = Size { rows: FIRST_ROWS, ceiling: ROWS_MAX };
        loop {
            let count = batch.fill(&mut rows, size.rows)?;
            let mut after = sent.clone();
            batch.rows.range(..count).for_each(|row| after.add(row));
            let now_ms = self.target.now_ms();
            let is_live = |at: &usize| !has_expired(file.table, &batch.rows[*at].value, now_ms);
            let live: Vec<_> = (0..count).filter(is_live).collect();
            let request = EditRowsRequest {
                import_id: self.id.clone(),
                from: self.position,
                to: if after.count == total { after.end() } else { after.position() },
                ..self.target.request(batch.edits(&live, self.mode))
            };
            let response = self.target.edit(&request, self.observer).await?;
            let Some(failure) = response.failure else {
                self.position = request.to;
                self.imported.changed += u64::from(response.changed);
                self.imported.unchanged += u64::from(response.unchanged);
                self.imported.expired += (count - live.len()) as u64;
                self.observer.advance(count);
                if after.count == total {
                    return Ok(true);
                }
                sent = after;
                batch.rows.drain(..count);
                size.fit(count, response.fuel, self.target.schema.fuel);
                continue;
            };
            match (failure.kind(), failure.row.and_then(|row| live.get(row as usize).copied())) {
                (Kind::OtherPosition, _) => {
                    self.position = response.position;
                    return Ok(false);
                }
                // The rows before a bad one go in, so that the import stops exactly there.
                (_, Some(row @ 1..)) => size.limit(row),
                (Kind::TooLarge | Kind::Refused, None) if count > 1 => size.limit(count / 2),
                _ => {
                    return Err(stopped(
                        &place(&file.name, file.table, &batch),
                        sent.count,
                        &failure,
                    ));
                }
            }
        }
    }
}

/// The rows that are read, and not yet stored.
#[derive(Default)]
struct Batch {
    rows: VecDeque<Spooled>,
}

impl Batch {
    /// Returns how many rows the next edit gets.
    fn fill(
        &mut self,
        from: &mut impl Iterator<Item = std::io::Result<Spooled>>,
        rows_max: usize,
    ) -> Result<usize, Error> {
        let mut bytes = 0;
        for count in 0..rows_max {
            if count == self.rows.len() {
                self.rows.extend(from.next().transpose()?);
            }
            let Some(row) = self.rows.get(count) else { return Ok(count) };
            bytes += row.key.len() + row.value.len();
            if bytes > BYTES_MAX {
                return Ok(count.max(1));
            }
        }
        Ok(rows_max)
    }

    fn edits(&self, positions: &[usize], mode: Mode) -> Vec<RowEdit> {
        let edit = |row: &Spooled| RowEdit {
            key: row.key.clone(),
            value: Some(row.value.clone()),
            mode: mode.into(),
            old: None,
        };
        positions.iter().map(|at| edit(&self.rows[*at])).collect()
    }
}

/// How many rows a batch should have.
struct Size {
    rows: usize,
    /// Below the last failure. It rises slowly, since later rows may be cheaper.
    ceiling: usize,
}

impl Size {
    /// Aims at half of the fuel, after `count` rows have used so much.
    fn fit(&mut self, count: usize, used: u64, fuel: u64) {
        let affordable = (fuel / 2).saturating_mul(count as u64).checked_div(used);
        self.rows = affordable.map_or(2 * count, |it| it as usize).clamp(1, self.ceiling);
        self.ceiling = (self.ceiling + 1).min(ROWS_MAX);
    }

    fn limit(&mut self, rows: usize) {
        self.rows = rows;
        self.ceiling = rows - rows / 8;
    }
}

/// File, line and key of the batch's first row.
fn place(file: &str, table: &Table, batch: &Batch) -> String {
    let Some(first) = batch.rows.front() else { return file.into() };
    let mut row = Row::default();
    table.decode_key(&first.key, &mut row);
    let key: Vec<_> =
        std::iter::once(table.name.clone()).chain(row.cells().flatten().map(shown)).collect();
    format!("{file}:{}: {}", first.line, key.join(" "))
}

fn stopped(place: &str, sent: u64, failure: &EditFailure) -> Error {
    let remedy = match failure.kind() {
        Kind::Conflict => "; --overwrite replaces it, unless an earlier line has the same key",
        _ => "",
    };
    Error::Refused(format!(
        "{place}: {}{remedy}\nrows imported before this line: {sent}; the same command goes \
         on from here",
        failure.message
    ))
}
