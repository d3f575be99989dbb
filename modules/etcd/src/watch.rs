//! The service Watch: a live stream that keeps its watchers, and is called for each request of its
//! client and whenever their keys have changed.
//!
//! - [`groups`]: how watchers are kept, so that a call decodes only a few of thousands
//! - [`window`]: finds their changes
//! - [`delivery`]: sends them their events

mod delivery;
mod groups;
mod window;

use balsa_sdk::limits::KEPT_BYTES_MAX;
use balsa_sdk::prost::Message;
use balsa_sdk::{Sender, Status, View};

use crate::note::{LATE_INDEX, LATE_REVISIONS};
use crate::rights::Rights;
use crate::rpc::watch_create_request::FilterType;
use crate::rpc::watch_request::RequestUnion;
use crate::rpc::{Watch, WatchCreateRequest, WatchRequest, WatchResponse};
use crate::settings::Settings;
use crate::span::{Span, ZERO};
use crate::v1::{State, WatchStream, Watcher};
use crate::{Etcd, STATE, answer, error, history};

/// The id in a response that is for no single watcher.
const NO_ID: i64 = -1;
/// The most that a stream keeps before a new watcher. Its numbers can still grow.
const STREAM_BYTES_MAX: usize = KEPT_BYTES_MAX / 4 * 3;

/// One call of the stream.
struct Call<'a> {
    ctx: &'a View,
    state: State,
    rights: Option<Rights<'a>>,
    out: &'a mut Sender<WatchResponse>,
    /// Of the events that it has read.
    bytes: usize,
}

impl Watch for Etcd {
    fn watch(
        ctx: &View,
        request: Option<WatchRequest>,
        out: &mut Sender<WatchResponse>,
    ) -> Result<(), Status> {
        serve(ctx, State::open(ctx)?, request, out)
    }
}

pub(crate) fn serve(
    ctx: &View,
    state: State,
    request: Option<WatchRequest>,
    out: &mut Sender<WatchResponse>,
) -> Result<(), Status> {
    let mut stream: WatchStream = out.kept()?.unwrap_or_default();
    let mut call = Call { ctx, state, rights: Rights::of_caller(ctx)?, out, bytes: 0 };
    call.cancel_forbidden(&mut stream)?;
    call.serve_current(&mut stream)?;
    match request.and_then(|request| request.request_union) {
        Some(RequestUnion::CreateRequest(create)) => call.create(&mut stream, create)?,
        Some(RequestUnion::CancelRequest(cancel)) => call.cancel(&mut stream, cancel.watch_id)?,
        Some(RequestUnion::ProgressRequest(_)) => stream.progress_requests += 1,
        None => {}
    }
    let first = stream.next().max(call.state.floor);
    call.deliver(&mut stream, 0, first)?;
    if stream.next() > call.state.revision {
        call.report_progress(&mut stream)?;
    } else if stream.next() > stream.complete(&call.state) {
        call.out.wait_for(&STATE);
    } else {
        call.out.continue_soon();
    }
    for group in &stream.groups {
        out.wait_for(group.span().rows(ctx));
    }
    out.wait_until(if stream.tick_ms == 0 { u64::MAX } else { stream.tick_ms });
    out.keep(&stream);
    Ok(())
}

impl Call<'_> {
    fn response(&self, watch_id: i64) -> WatchResponse {
        self.response_at(watch_id, self.state.revision)
    }

    fn response_at(&self, watch_id: i64, revision: i64) -> WatchResponse {
        let header = answer::node_header(self.ctx, revision);
        WatchResponse { header, watch_id, ..Default::default() }
    }

    /// Why the caller may not watch these keys.
    fn refusal(&self, span: Span) -> Option<String> {
        let rights = self.rights.as_ref().filter(|may| !may.read(span.key, span.range_end))?;
        Some(rights.refusal().as_reason())
    }

    /// Settings and roles can change while a stream is open.
    fn cancel_forbidden(&mut self, stream: &mut WatchStream) -> Result<(), Status> {
        let Some(may) = &self.rights else { return Ok(()) };
        for group in stream.groups.iter_mut().filter(|it| !may.read(&it.key, &it.range_end)) {
            let mut allowed = Vec::new();
            for watcher in group.open()? {
                let Some(cancel_reason) = self.refusal(watcher.span()) else {
                    allowed.push(watcher);
                    continue;
                };
                let response = self.response(watcher.id);
                self.out.send(WatchResponse { canceled: true, cancel_reason, ..response });
            }
            *group = allowed.into();
        }
        stream.groups.retain(|group| !group.ids.is_empty());
        Ok(())
    }

    /// Serves the watchers that were up to date, so that they do not wait for others. The host
    /// knows up to which log index their keys have not changed. They skip those revisions, even if
    /// they are compacted.
    fn serve_current(&mut self, stream: &mut WatchStream) -> Result<(), Status> {
        let (state, seen) = (&self.state, self.out.seen());
        let (shared, mut late) = (state.shared.saturating_sub(stream.shared), 0);
        if shared > 0 {
            let total = LATE_REVISIONS.get(self.ctx)?.unwrap_or(0);
            (late, stream.late_revisions) = (total.saturating_sub(stream.late_revisions), total);
        }
        let mut later_revisions_max = match state.index.saturating_sub(seen) {
            0 => 0,
            entries => entries + shared.saturating_sub(late),
        };
        if late > 0 && Some(seen) < LATE_INDEX.get(self.ctx)? {
            later_revisions_max += late;
        }
        let mut next = (state.revision + 1).saturating_sub_unsigned(later_revisions_max);
        if seen >= state.floor_index {
            next = next.max(state.floor);
        }
        next = next.min(stream.complete(state) + 1);
        for group in stream.groups.iter_mut().filter(|group| group.next > stream.revision) {
            group.next = group.next.max(next);
        }
        let (current, first) = (stream.revision + 1, next.max(stream.revision + 1));
        (stream.revision, stream.shared) = (state.revision, state.shared);
        if first < state.floor || current > state.revision {
            Ok(())
        } else {
            self.deliver(stream, current, first)
        }
    }

    fn cancel(&mut self, stream: &mut WatchStream, id: i64) -> Result<(), Status> {
        if stream.remove(id)? {
            self.out.send(WatchResponse { canceled: true, ..self.response(id) });
        }
        Ok(())
    }

    fn create(
        &mut self,
        stream: &mut WatchStream,
        mut request: WatchCreateRequest,
    ) -> Result<(), Status> {
        if request.key.is_empty() {
            request.key = ZERO.clone();
        }
        let refusal = self.refusal(Span::new(&request.key, &request.range_end));
        if let Some(cancel_reason) =
            refusal.or_else(|| objection(stream, &request).map(str::to_owned))
        {
            let response = self.response(NO_ID);
            self.out.send(WatchResponse {
                created: true,
                canceled: true,
                cancel_reason,
                ..response
            });
            return Ok(());
        }
        let (revision, compacted) = (self.state.revision, self.state.compacted());
        let start = request.start_revision;
        let mut watcher = Watcher {
            id: if request.watch_id == 0 { stream.new_id() } else { request.watch_id },
            no_put: request.filters().any(|filter| filter == FilterType::Noput),
            no_delete: request.filters().any(|filter| filter == FilterType::Nodelete),
            key: request.key,
            range_end: request.range_end,
            start_revision: start,
            next: if start == 0 { revision + 1 } else { start },
            created_at: revision,
            compacted: compacted.max(0),
            prev_kv: request.prev_kv,
            fragment: request.fragment,
            progress_notify: request.progress_notify,
            had_events: false,
        };
        self.out.send(WatchResponse { created: true, ..self.response(watcher.id) });
        if watcher.next < compacted {
            self.end_as_compacted(&mut watcher, compacted, "");
        } else if (compacted + 1..=revision).contains(&watcher.next)
            && self.state.removals_in(watcher.span()).is_empty()
            && !history::may_have_changed(self.ctx, watcher.span(), start)?
        {
            // A client that resumes thousands of watchers does not read the history for each.
            watcher.next = revision + 1;
        }
        if watcher.progress_notify && stream.tick_ms == 0 {
            stream.tick_ms = self.next_tick_ms()?;
        }
        stream.add(watcher)
    }

    /// As in etcd, the watcher keeps its id and holds back progress until its client cancels it.
    fn end_as_compacted(&mut self, watcher: &mut Watcher, compact_revision: i64, why: &str) {
        let (cancel_reason, response) = (why.to_owned(), self.response_at(watcher.id, 0));
        self.out.send(WatchResponse {
            canceled: true,
            compact_revision,
            cancel_reason,
            ..response
        });
        (watcher.start_revision, watcher.next) = (i64::MAX, i64::MAX);
    }

    /// All events must have been sent. A watcher gets no revision from before its start.
    fn report_progress(&mut self, stream: &mut WatchStream) -> Result<(), Status> {
        let revision = self.state.revision;
        let latest_start = stream.groups.iter().map(|group| group.latest_start).max();
        if latest_start.is_some_and(|start| start <= revision) {
            (0..stream.progress_requests).for_each(|_| self.out.send(self.response(NO_ID)));
        }
        stream.progress_requests = 0;
        if !(1..=self.ctx.now_ms()).contains(&stream.tick_ms) {
            return Ok(());
        }
        stream.tick_ms = self.next_tick_ms()?;
        for group in &mut stream.groups {
            let mut watchers = group.open()?;
            for watcher in watchers.iter_mut().filter(|watcher| watcher.progress_notify) {
                if !watcher.had_events && watcher.start_revision <= revision {
                    self.out.send(self.response(watcher.id));
                }
                watcher.had_events = false;
            }
            *group = watchers.into();
        }
        Ok(())
    }

    fn next_tick_ms(&self) -> Result<u64, Status> {
        Ok(self.ctx.now_ms() + Settings::read(self.ctx).progress_interval_ms()?)
    }
}

fn objection(stream: &WatchStream, request: &WatchCreateRequest) -> Option<&'static str> {
    if request.start_revision < 0 {
        Some(error::COMPACTED.1)
    } else if Span::new(&request.key, &request.range_end).ends_before(&request.key) {
        Some("mvcc: watcher range is empty")
    } else if request.watch_id != 0 && stream.has(request.watch_id) {
        Some("mvcc: duplicate watch ID provided on the WatchStream")
    } else if stream.encoded_len() + 3 * request.encoded_len() > STREAM_BYTES_MAX {
        Some("this stream has too many watchers: open another one")
    } else {
        None
    }
}
