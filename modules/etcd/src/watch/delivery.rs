//! Sends events. A call reads the keys of the next changes once for all watchers, and values only
//! for their events.

use balsa_sdk::Status;
use balsa_sdk::prost::Message;

use super::Call;
use super::window::{Change, Window};
use crate::mvccpb::Event;
use crate::mvccpb::event::EventType;
use crate::rpc::WatchResponse;
use crate::settings::Settings;
use crate::v1::{Position, WatchStream, Watcher};
use crate::{answer, history};

/// After so many bytes of events, the next call continues.
const CALL_BYTES: usize = 256 * 1024;
/// The events from before a watcher's creation come in responses of about this size.
const HISTORY_BYTES: usize = 12 << 20;
/// Each later revision has its own response, unless the watcher is so many events behind.
const BEHIND_EVENTS: usize = 128;
/// So many events of a revision are sent whatever their size.
const FEW_EVENTS: usize = 6;
/// A fragment stays below this size, unless it has only one event.
const FRAGMENT_BYTES: usize = (2 << 20) - 64;
/// Tag and length of an event in a response, at most.
const FRAME_BYTES: usize = 4;

/// A response that is being filled.
#[derive(Default)]
struct Batch {
    /// The events that the host does not have yet, and their size.
    part: WatchResponse,
    part_bytes: usize,
    fragment_bytes: usize,
    bytes: usize,
    /// Of the last event.
    revision: i64,
}

impl Call<'_> {
    /// Sends changes from the revision `first` on, to the watchers that have reached `reached`.
    pub(super) fn deliver(
        &mut self,
        stream: &mut WatchStream,
        reached: i64,
        first: i64,
    ) -> Result<(), Status> {
        self.bytes = 0;
        // Those that were up to date have missed nothing.
        let floor = if reached == 0 { self.state.floor } else { reached };
        let complete = stream.complete(&self.state);
        if stream.next() > complete {
            return Ok(());
        }
        let window = Window::read(self.ctx, &self.state, &stream.groups, first, complete)?;
        for group in stream.groups.iter_mut().filter(|group| group.next < window.end) {
            if group.next >= floor && window.within(group.span()).is_empty() {
                group.next = window.end;
            } else if self.bytes < CALL_BYTES {
                let mut watchers = group.open()?;
                let due = reached..window.end;
                for watcher in watchers.iter_mut().filter(|watcher| due.contains(&watcher.next)) {
                    if watcher.next < floor {
                        self.end_as_compacted(watcher, self.state.compacted(), "");
                    } else if self.bytes < CALL_BYTES {
                        watcher.next = self.serve(watcher, &window)?;
                    }
                }
                *group = watchers.into();
            }
        }
        Ok(())
    }

    /// Sends events of the window, and returns the next revision that the watcher needs.
    fn serve(&mut self, watcher: &mut Watcher, window: &Window) -> Result<i64, Status> {
        let changes = window.within(watcher.span()).iter();
        let mut changes: Vec<_> = changes.filter(|change| change.0 >= watcher.next).collect();
        changes.sort_unstable_by_key(|(revision, number, _)| (*revision, *number));
        let mut batch = Batch::default();
        for of_revision in changes.chunk_by(|a, b| a.0 == b.0) {
            let revision = of_revision[0].0;
            let batch_bytes = match revision <= watcher.created_at {
                true => HISTORY_BYTES,
                false if changes.len() > BEHIND_EVENTS => CALL_BYTES,
                false => 0,
            };
            let size = self.measure(watcher, of_revision)?;
            if batch.bytes > batch_bytes.saturating_sub(size.unwrap_or(usize::MAX)) {
                self.send(watcher, &mut batch, false);
                if self.bytes >= CALL_BYTES {
                    return Ok(revision);
                }
            }
            if size.is_none() {
                // The node would end the stream, and the client would try again for ever.
                let why = "the events of a revision exceed config.max_revision_bytes";
                self.end_as_compacted(watcher, revision + 1, why);
                return Ok(watcher.next);
            }
            for change in of_revision {
                if let Some(event) = self.event(watcher, change)? {
                    batch.revision = revision;
                    self.add(watcher, &mut batch, event);
                }
            }
        }
        if batch.bytes > 0 {
            self.send(watcher, &mut batch, false);
        }
        Ok(window.end)
    }

    /// The size of a revision's events; 0 for a few, and `None` if they are too large to be sent.
    fn measure(&mut self, watcher: &Watcher, changes: &[&Change]) -> Result<Option<usize>, Status> {
        if changes.len() <= FEW_EVENTS {
            return Ok(Some(0));
        }
        let (mut bytes, max) = (0, Settings::read(self.ctx).max_revision_bytes()?);
        for change in changes {
            bytes += self.event(watcher, change)?.map_or(0, |event| event.encoded_len());
            if bytes > max {
                return Ok(None);
            }
        }
        Ok(Some(bytes))
    }

    fn add(&mut self, watcher: &mut Watcher, batch: &mut Batch, event: Event) {
        let bytes = FRAME_BYTES + event.encoded_len();
        if watcher.fragment && batch.bytes > 0 && batch.fragment_bytes + bytes > FRAGMENT_BYTES {
            self.send(watcher, batch, true);
        } else if batch.part_bytes > answer::PART_BYTES {
            self.ctx.append(&batch.part);
            batch.part.events.clear();
            batch.part_bytes = 0;
        }
        batch.part.events.push(event);
        batch.part_bytes += bytes;
        batch.fragment_bytes += bytes;
        batch.bytes += bytes;
        self.bytes += bytes;
    }

    fn send(&mut self, watcher: &mut Watcher, batch: &mut Batch, fragment: bool) {
        let Batch { part, bytes, revision, .. } = std::mem::take(batch);
        let response = self.response_at(watcher.id, revision.max(watcher.created_at));
        let response = WatchResponse { events: part.events, fragment, ..response };
        self.out.send(answer::of_any_size(self.ctx, response));
        watcher.had_events = true;
        if fragment {
            (batch.bytes, batch.revision) = (bytes, revision);
        }
    }

    /// `None` if the watcher does not want it.
    fn event(&mut self, watcher: &Watcher, change: &Change) -> Result<Option<Event>, Status> {
        let (ctx, &(revision, number, ref key)) = (self.ctx, change);
        let record = history::change(ctx, key, Position { revision, number, is_split: false })?;
        let (kind, kv) = match record.is_deletion() {
            true if !watcher.no_delete => (EventType::Delete, record.without_value(key.clone())),
            false if !watcher.no_put => (EventType::Put, record.with_value(ctx, key.clone())?),
            _ => {
                self.bytes += record.encoded_len();
                return Ok(None);
            }
        };
        let has_past = revision > watcher.compacted.max(self.state.floor);
        let previous = match record.previous.filter(|_| watcher.prev_kv && has_past) {
            Some(at) if at.revision < revision => Some(history::change(ctx, key, at)?),
            // One transaction has changed the key twice.
            Some(_) => history::get(ctx, key, revision - 1)?,
            None => None,
        };
        let prev_kv = previous.map(|previous| previous.with_value(ctx, key.clone())).transpose()?;
        Ok(Some(Event { r#type: kind.into(), kv: Some(kv), prev_kv }))
    }
}
