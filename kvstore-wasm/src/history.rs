//! The history of changes, and `Watch`.
//!
//! While a history is kept, each put and delete also adds an [`Event`] to a journal. A `Watch`
//! waits for clients' keys, not for the journal, so that other changes do not wake it. Then it
//! reads what the journal has from there on, and [decodes only its own](recent).
//!
//! **Keys come first.** The history takes at most half of what they leave of a quota. If a command
//! needs more room, older changes are deleted, and at last its own are left out. Watches that miss
//! a change because of that fail with OUT_OF_RANGE.
//!
//! **A quiet watch can resume.** Commands give [`SIGNALS`] signals in turn, all of them while half
//! of the history is replaced. Each watch sends its position at one of them. After events it takes
//! the one that comes last, so a busy watch needs none.

mod recent;
#[cfg(test)]
mod tests;

use balsa_sdk::prost::Message;
use balsa_sdk::{Bytes, Changes, Context, Item, Journal, Range, Sender, Status, View};

use crate::limits::{HISTORY_CHANGES_MIN, PREVIOUS_BYTES_MAX, ROW_WORK, TRIM_WORK_MAX};
use crate::row::Header;
use crate::usage::{Goal, ROW_KEY_BYTES, Trimmed, Usage, stored_bytes};
use crate::{Event, KeepHistoryRequest, KeepHistoryResponse, WatchRequest, WatchResponse};
use crate::{expiry, key, row};

const SETTINGS: Item<Settings> = Item::new("history");
/// The history has all changes after this log index, unless the journal says otherwise.
const SINCE: Item<u64> = Item::new("history.since");
const EVENTS: Journal<Event> = Journal::new("history.events");

/// Old changes are deleted when there are so many of them, or with each command that adds so many
/// bytes.
const TRIM_CHANGES: u64 = 64;
const TRIM_BYTES: i64 = 16 * 1024;
/// More than any state has, and safe to add to.
const UNLIMITED: i64 = 1 << 60;
/// Bytes of events in one response, unless one command has more.
const PAGE_BYTES: usize = 512 * 1024;
/// How often a `Watch` without events sends the index. Proxies cut streams after a minute.
const PROGRESS_MS: u64 = 30_000;
/// With several signals, thousands of watches are not called at once.
const SIGNALS: u64 = 32;
/// How far [`Usage::phase`] advances from one signal to the next.
const SIGNAL_PHASE: u64 = 1 << 24;

/// Version 0.1 has only the first field.
#[derive(Clone, Copy, PartialEq, Message)]
#[prost(prost_path = "balsa_sdk::prost")]
struct Settings {
    /// How many changes are kept; 0: there is no history.
    #[prost(uint64, tag = "1")]
    changes: u64,
    /// 0: no limit.
    #[prost(uint64, tag = "2")]
    max_bytes: u64,
    /// Tells this history from others; 0 until this version has written to it.
    #[prost(uint64, tag = "3")]
    id: u64,
}

impl Settings {
    fn bytes_max(self) -> i64 {
        if self.max_bytes == 0 { UNLIMITED } else { limited(self.max_bytes) }
    }

    /// These settings with an id, which is exact as a double.
    fn named(self, ctx: &View) -> Self {
        if self.id > 0 { self } else { Self { id: 1 + ctx.random().below(1 << 52), ..self } }
    }
}

fn limited(bytes: u64) -> i64 {
    bytes.min(UNLIMITED as u64) as i64
}

/// The changes of one command.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Read at most once.
    settings: Option<Settings>,
    events: Vec<Event>,
    /// They enlarge the state by at most so many bytes, without their events.
    growth: i64,
}

impl History {
    /// Runs a command, and adds its changes to the history.
    pub(crate) fn record<T>(
        ctx: &mut Context,
        command: impl FnOnce(&mut Context, &mut Self) -> Result<T, Status>,
    ) -> Result<T, Status> {
        let mut history = Self::default();
        let response = command(ctx, &mut history)?;
        if let Some(settings) = history.settings.filter(|_| !history.events.is_empty()) {
            history.write(ctx, settings)?;
        }
        Ok(response)
    }

    pub(crate) fn events(&self) -> &[Event] {
        &self.events
    }

    pub(crate) fn is_kept(&mut self, ctx: &View) -> Result<bool, Status> {
        let settings = match self.settings {
            Some(settings) => settings,
            None => *self.settings.insert(SETTINGS.get_or_default(ctx)?),
        };
        Ok(settings.changes > 0)
    }

    /// Adds the change of a state key to this row, or its delete, before it is made.
    pub(crate) fn add(
        &mut self,
        ctx: &View,
        stored: &[u8],
        new: Option<(Header, &Bytes)>,
    ) -> Result<(), Status> {
        if !self.is_kept(ctx)? {
            return Ok(());
        }
        let (previous, old_bytes) = row::short_value(ctx, stored, PREVIOUS_BYTES_MAX)?;
        let new_bytes = new.map_or(0, |(header, value)| {
            row::bytes_max(stored, value) + expiry::entry_bytes(stored, header)
        });
        self.growth += new_bytes as i64 - old_bytes as i64;
        self.events.push(Event {
            key: Bytes::copy_from_slice(key::client(stored)),
            value: new.map(|(_, value)| value.clone()),
            // The journal gives each event its index.
            index: 0,
            version: new.map_or(0, |(header, _)| header.version),
            previous,
        });
        Ok(())
    }

    /// Makes room for the events, and appends them.
    fn write(&self, ctx: &mut Context, settings: Settings) -> Result<(), Status> {
        let (mut usage, count) = (Usage::load(ctx), self.events.len());
        let added: i64 = self.events.iter().map(|event| stored_bytes(event.encoded_len())).sum();
        // With the empty row that a trim leaves, a longer `SINCE`, and at first usage and id.
        let is_first = usage.counted_from == usage.next || settings.id == 0;
        let needed = added + ROW_KEY_BYTES as i64 + if is_first { 80 } else { 8 };
        let room = ctx.room().map_or(UNLIMITED, limited);
        // A full disk leaves no room however much is deleted, so the history keeps its size then.
        let share = if room == 0 { UNLIMITED } else { (usage.bytes + room - self.growth) / 2 };
        let capacity = settings.bytes_max().min(share).max(1);
        let goal = Goal {
            // What deletes free does not count while the host is still counting the state.
            freed: needed + self.growth.max(0) - room,
            bytes: capacity - added - (capacity / 64).min(TRIM_BYTES),
            oldest: (usage.next + count as u64).saturating_sub(settings.changes),
        };
        let surplus_max = if added < TRIM_BYTES { TRIM_CHANGES } else { 0 };
        let is_due = goal.freed > 0
            || usage.bytes + added > capacity
            || goal.oldest > usage.oldest + surplus_max;
        // A command with many changes has less fuel left, and still deletes more than it adds.
        let own_work = added + count as i64 * ROW_WORK;
        let work = (TRIM_WORK_MAX - 3 * own_work).max(own_work + 64 * ROW_WORK);
        let trimmed = if is_due { usage.trim(ctx, goal, work) } else { Trimmed::default() };
        if needed + self.growth > room + trimmed.freed {
            Usage::delete(ctx);
            return SINCE.set(ctx, &ctx.index());
        }
        begin_after(ctx, &trimmed)?;
        usage.append(ctx, &self.events);
        if settings.id == 0 {
            SETTINGS.set(ctx, &settings.named(ctx))?;
        }
        let held = if room == 0 { capacity.min(usage.bytes) } else { capacity };
        let step =
            phase_of(count as u64, settings.changes).max(phase_of(added as u64, held as u64));
        give_signals(ctx, &mut usage.phase, step);
        usage.store(ctx);
        Ok(())
    }
}

/// Notes up to where changes were deleted. The journal needs the last row for that.
fn begin_after(ctx: &mut Context, trimmed: &Trimmed) -> Result<(), Status> {
    let Some((key, index)) = &trimmed.last else { return Ok(()) };
    ctx.put(key, &[]);
    let since = SINCE.get_or_default(ctx)?.max(*index);
    SINCE.set(ctx, &since)
}

/// The phase that passes when `part` of a history is replaced: all signals for half of `whole`.
fn phase_of(part: u64, whole: u64) -> u64 {
    let all = SIGNALS * SIGNAL_PHASE;
    (2 * all * part).div_ceil(whole).min(all)
}

fn give_signals(ctx: &mut Context, phase: &mut u64, step: u64) {
    for number in *phase / SIGNAL_PHASE..(*phase + step) / SIGNAL_PHASE {
        // Nothing stays, so this needs no room.
        let key = signal(number);
        ctx.put(&key, &[]);
        ctx.delete(&key);
    }
    *phase = (*phase + step) % (SIGNALS * SIGNAL_PHASE);
}

/// The number of the signal that was given last.
fn last_signal(ctx: &View) -> u64 {
    let next = Usage::stored(ctx).map_or(0, |usage| usage.phase / SIGNAL_PHASE);
    (next + SIGNALS - 1) % SIGNALS
}

fn signal(number: u64) -> Vec<u8> {
    [&b"history.signal\x01"[..], &[(number % SIGNALS) as u8]].concat()
}

pub(crate) fn keep(
    ctx: &mut Context,
    request: KeepHistoryRequest,
) -> Result<KeepHistoryResponse, Status> {
    let KeepHistoryRequest { changes, max_bytes } = request;
    if (1..HISTORY_CHANGES_MIN).contains(&changes) {
        return Err(Status::invalid_argument(
            "changes must be 0 or at least 2500: one command can make more than 2000",
        ));
    }
    let before = SETTINGS.get_or_default(ctx)?;
    let settings = match changes {
        0 => Settings::default(),
        _ => Settings { changes, max_bytes, ..before }.named(ctx),
    };
    SETTINGS.set(ctx, &settings)?;
    let mut usage = Usage::load(ctx);
    let oldest = usage.next.saturating_sub(changes);
    let goal = Goal { freed: 0, bytes: settings.bytes_max(), oldest };
    let trimmed = usage.trim(ctx, goal, TRIM_WORK_MAX);
    if changes == 0 {
        Usage::delete(ctx);
    } else {
        if before.changes == 0 {
            SINCE.set(ctx, &ctx.index())?;
        }
        begin_after(ctx, &trimmed)?;
        usage.store(ctx);
    }
    Ok(KeepHistoryResponse { more: trimmed.more, history_id: settings.id })
}

/// What a `Watch` keeps for its next call.
#[derive(Clone, Copy, PartialEq, Message)]
#[prost(prost_path = "balsa_sdk::prost")]
struct Kept {
    /// The index that it has sent; 0: it was up to date.
    #[prost(uint64, tag = "1")]
    sent: u64,
    /// The number of its signal.
    #[prost(uint64, tag = "2")]
    signal: u64,
}

pub(crate) fn watch(
    ctx: &View,
    request: WatchRequest,
    out: &mut Sender<WatchResponse>,
) -> Result<(), Status> {
    let prefix = key::bound(&request.prefix)?;
    let Settings { changes, id: history_id, .. } = SETTINGS.get_or_default(ctx)?;
    if changes == 0 {
        return Err(Status::failed_precondition(
            "there is no history of changes; switch it on with KeepHistory or `balsa watch`",
        ));
    }
    if ![0, history_id].contains(&request.history_id) {
        return Err(Status::out_of_range(
            "history_id names another history: it was switched off since, or the cluster is new",
        ));
    }
    let kept = out.kept::<Kept>()?;
    let sent = kept.map(|kept| kept.sent);
    let after = match sent {
        None if request.after_index == 0 => ctx.index(),
        None => request.after_index,
        Some(0) => out.seen(),
        Some(sent) => sent,
    };
    let since = SINCE.get_or_default(ctx)?;
    if after < since {
        return Err(Status::out_of_range(format!("the history begins after log index {since}")));
    }
    // Other positions are from the client, so the journal must check them.
    let recent = if sent == Some(0) { recent::changes(ctx, after, &request.prefix) } else { None };
    let found = match recent {
        Some(changes) => Changes { changes, index: ctx.index(), has_more: false },
        None => EVENTS.after(ctx, after, PAGE_BYTES)?,
    };
    let events =
        found.changes.into_iter().filter(|(_, event)| event.key.starts_with(&request.prefix));
    let events: Vec<_> = events.map(|(index, event)| Event { index, ..event }).collect();
    let number = match kept {
        Some(Kept { sent: 0, .. }) if !events.is_empty() => last_signal(ctx),
        Some(kept) => kept.signal,
        None => offset(&request.prefix) % SIGNALS,
    };
    // A stale read may be behind what the client has seen elsewhere.
    let index = found.index.max(after);
    out.send(WatchResponse { events, index, history_id });
    // Streams that are up to date are equal, and the host calls the method once for all of them.
    out.keep(&Kept { sent: if index == ctx.index() { 0 } else { index }, signal: number });
    if found.has_more {
        out.continue_soon();
        return Ok(());
    }
    out.wait_for(Range::prefix(prefix));
    out.wait_for(&SETTINGS);
    out.wait_for_signal(&signal(number));
    out.wait_until(next_progress(ctx.now_ms(), &request.prefix));
    Ok(())
}

/// When a `Watch` of this prefix sends the index next. Other prefixes have other times, so that
/// thousands of streams are not called at once.
fn next_progress(now_ms: u64, prefix: &[u8]) -> u64 {
    let offset = offset(prefix);
    (now_ms + PROGRESS_MS - offset) / PROGRESS_MS * PROGRESS_MS + offset
}

/// A number below [`PROGRESS_MS`] that depends on the prefix.
fn offset(prefix: &[u8]) -> u64 {
    prefix.iter().fold(0, |sum, byte| (31 * sum + u64::from(*byte)) % PROGRESS_MS)
}
