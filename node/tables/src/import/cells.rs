//! The cells of one row, in one buffer.

use std::ops::Range;

#[derive(Clone)]
enum Span {
    /// The file does not mention the column.
    Absent,
    Unset,
    Text(Range<usize>),
}

#[derive(Clone, Default)]
pub(super) struct Cells {
    text: String,
    spans: Vec<Span>,
}

impl Cells {
    pub(super) fn clear(&mut self) {
        self.text.clear();
        self.spans.clear();
    }

    pub(super) fn set(&mut self, at: usize, cell: Option<&str>) {
        if self.spans.len() <= at {
            self.spans.resize(at + 1, Span::Absent);
        }
        let start = self.text.len();
        self.text.push_str(cell.unwrap_or_default());
        self.spans[at] = cell.map_or(Span::Unset, |_| Span::Text(start..self.text.len()));
    }

    pub(super) fn get(&self, at: usize) -> Option<&str> {
        match self.spans.get(at)? {
            Span::Text(range) => Some(&self.text[range.clone()]),
            Span::Absent | Span::Unset => None,
        }
    }

    /// Whether it was set, be it to `None`.
    pub(super) fn has(&self, at: usize) -> bool {
        !matches!(self.spans.get(at), None | Some(Span::Absent))
    }

    pub(super) fn count(&self) -> usize {
        self.spans.len()
    }

    pub(super) fn are_unset(&self) -> bool {
        !self.spans.iter().any(|span| matches!(span, Span::Text(_)))
    }
}
