//! The newest lines of all modules, in memory.
//!
//! Each module has a queue for each kind and level, and the largest queue makes room. So a flood of
//! lines displaces neither a rare trap nor the lines of another module.
//!
//! Every node has the lines of log entries, so a reader can go on at any of them by the index. The
//! lines of a query are on one node only, and go by its own numbers.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use balsa_protocol::admin::{LogsLine, LogsPosition, LogsRequest, LogsResponse};
use parking_lot::Mutex;

const BYTES_MAX: usize = 4 << 20;
/// Freed at a time, so that few lines pay for the search of the largest queue.
const BYTES_FREED: usize = 8 << 10;
/// The memory of a line without its texts.
const LINE_BYTES: usize = size_of::<LogsLine>() + 96;

#[derive(Debug, Default)]
pub(super) struct Recent(Mutex<Queues>);

#[derive(Debug, Default)]
struct Queues {
    by_module: BTreeMap<String, BTreeMap<Class, Queue>>,
    bytes: usize,
    /// The number of the last line.
    number: u64,
    /// This process has not run all entries up to here.
    skipped_index: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Class {
    kind: i32,
    level: i32,
    is_query: bool,
}

#[derive(Debug, Default)]
struct Queue {
    /// With their numbers.
    lines: VecDeque<(u64, Arc<LogsLine>)>,
    bytes: usize,
    /// The number and the index of the last line that has made room.
    dropped: (u64, u64),
}

fn size(line: &LogsLine) -> usize {
    let texts = [&line.module, &line.source, &line.text, &line.node];
    LINE_BYTES + texts.into_iter().map(String::capacity).sum::<usize>()
}

impl Recent {
    pub(super) fn push(&self, line: LogsLine) {
        let class = Class { kind: line.kind, level: line.level, is_query: !line.node.is_empty() };
        let (bytes, line) = (size(&line), Arc::new(line));
        let all = &mut *self.0.lock();
        let queue = all.by_module.entry(line.module.clone()).or_default().entry(class).or_default();
        all.number += 1;
        queue.lines.push_back((all.number, line));
        queue.bytes += bytes;
        all.bytes += bytes;
        while all.bytes > BYTES_MAX {
            let queues = all.by_module.values_mut().flat_map(BTreeMap::values_mut);
            all.bytes -= queues.max_by_key(|it| it.bytes).expect("one has lines").make_room();
        }
    }

    pub(super) fn skip_to(&self, index: u64) {
        self.0.lock().skipped_index = index;
    }

    /// The lines up to `end`, whose number is set here.
    pub(super) fn read(&self, request: &LogsRequest, end: LogsPosition) -> LogsResponse {
        let after = request.after.as_ref().filter(|it| it.cluster_id == end.cluster_id);
        let own = after.filter(|it| it.node == end.node && it.started_ms == end.started_ms);
        let (index, number) = (after.map_or(0, |it| it.index), own.map_or(0, |it| it.number));
        let is_wanted = |class: &Class| {
            (request.level == 0 || class.level <= request.level)
                && (request.kinds.is_empty() || request.kinds.contains(&class.kind))
        };

        let all = self.0.lock();
        let (mut lines, mut lost_index, mut lost_queries) = (Vec::new(), all.skipped_index, false);
        let modules = all.by_module.iter();
        let modules = modules.filter(|it| request.module.is_empty() || *it.0 == request.module);
        for (class, queue) in modules.flat_map(|it| it.1).filter(|it| is_wanted(it.0)) {
            let newest = queue.lines.iter().rev();
            if class.is_query {
                lines.extend(newest.take_while(|it| it.0 > number).cloned());
                lost_queries |= queue.dropped.0 > number;
            } else {
                // Later entries may be only half done.
                let done = newest.skip_while(|it| it.1.index > end.index);
                lines.extend(done.take_while(|it| it.1.index > index).cloned());
                lost_index = lost_index.max(queue.dropped.1);
            }
        }
        let end = LogsPosition { index: end.index.max(index), number: all.number, ..end };
        let knows_module = request.module.is_empty() || all.by_module.contains_key(&request.module);
        drop(all);

        lines
            .retain(|(_, it)| it.text.contains(&request.text) || it.source.contains(&request.text));
        lines.sort_by_key(|(number, _)| *number);
        let limit = request.limit.map_or(usize::MAX, |limit| limit as usize);
        let newest = &lines[lines.len().saturating_sub(limit)..];
        LogsResponse {
            lines: newest.iter().map(|(_, line)| LogsLine::clone(line)).collect(),
            end: Some(end),
            lost_index: if lost_index > index { lost_index } else { 0 },
            lost_queries,
            knows_module,
            is_leaderless: false,
        }
    }
}

impl Queue {
    /// Drops the oldest lines, and returns their size.
    fn make_room(&mut self) -> usize {
        let mut freed = 0;
        while freed < BYTES_FREED
            && let Some((number, line)) = self.lines.pop_front()
        {
            freed += size(&line);
            self.dropped = (number, line.index);
        }
        if self.lines.capacity() > 3 * self.lines.len() {
            self.lines.shrink_to_fit();
        }
        self.bytes -= freed;
        freed
    }
}
