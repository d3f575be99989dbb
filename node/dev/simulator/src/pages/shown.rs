//! What a page shows. Each response counts as a read of all its books at that index.

use balsa_client::Read;
use balsa_protocol::live::{Query, Update, WatchRequest, WatchResponse, update};
use bytes::Bytes;

use crate::history::{Checked, History, ensure};
use crate::module::{LAST, Line, request};

/// The gRPC code while no module serves the books.
const UNIMPLEMENTED: u32 = 12;

pub(super) struct Shown {
    parts: Vec<Part>,
    padding: usize,
    /// The next response must have at least this index.
    index: u64,
}

/// A live query for the last line of a book.
#[derive(Default)]
struct Part {
    book: u64,
    /// Empty before the first result.
    digest: Bytes,
    /// `None` without a module.
    line: Option<Line>,
}

impl Shown {
    pub(super) fn new(books: &[u64], padding: usize) -> Self {
        let parts = books.iter().map(|&book| Part { book, ..Part::default() }).collect();
        Self { parts, padding, index: 0 }
    }

    /// Notes that a stream is opened now, and returns its consistency.
    pub(super) fn open(&mut self, is_stale: bool, history: &History) -> Read {
        if is_stale {
            return Read::Stale { min_index: self.index };
        }
        self.index = self.index.max(history.acknowledged());
        Read::Linearizable
    }

    pub(super) fn request(&self) -> WatchRequest {
        let query = |part: &Part| Query {
            method: LAST.into(),
            request: request(part.book, 0, self.padding),
            digest: part.digest.clone(),
        };
        WatchRequest { queries: self.parts.iter().map(query).collect() }
    }

    /// Each book whose `length` is beyond the line shown, with the number of that line.
    pub(super) fn behind(&self, length: impl Fn(u64) -> u64) -> Vec<(u64, u64)> {
        let shown = self.parts.iter().map(|it| (it.book, it.line.map_or(0, |line| line.number)));
        shown.filter(|(book, number)| *number < length(*book)).collect()
    }

    pub(super) fn take(
        &mut self,
        response: WatchResponse,
        history: &mut History,
        now_ms: u64,
    ) -> Checked {
        let WatchResponse { index, updates } = response;
        let after = std::mem::replace(&mut self.index, index);
        ensure!(index >= after, "a stale read: live queries saw index {index}, after {after}");
        for update in updates {
            let part = self.parts.get_mut(update.query as usize);
            part.ok_or("an update is of no live query")?.take(update)?;
        }
        for Part { book, digest, line } in &self.parts {
            ensure!(!digest.is_empty(), "the live query of book {book} has no result");
            match line {
                Some(line) => history.read(*book, after, index, *line, now_ms)?,
                None => history.read_no_module(index),
            }
        }
        Ok(())
    }
}

impl Part {
    fn take(&mut self, update: Update) -> Checked {
        let book = self.book;
        let line = match update.result {
            Some(update::Result::Response(line)) => Some(Line::of(&line)),
            Some(update::Result::Error(error)) if error.code == UNIMPLEMENTED => None,
            other => return Err(format!("no fault explains this live result: {other:?}")),
        };
        let is_its = line.is_none_or(|line| line.number == 0 || line.book == book);
        ensure!(is_its, "the live query of book {book} got {line:?}");
        let is_new = self.digest.is_empty() || line != self.line;
        ensure!(is_new, "the live query of book {book} got its result again: {line:?}");
        ensure!(update.digest != self.digest, "{line:?} has the digest of {:?}", self.line);
        self.digest = update.digest;
        self.line = line;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
