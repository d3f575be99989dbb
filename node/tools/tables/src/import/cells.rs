//! The cells of one row, in one buffer.

use std::ops::Range;

use super::Flaw;

/// Of a record. A spreadsheet has a quarter of that.
const CELLS_MAX: usize = 1 << 16;

#[derive(Clone)]
enum Span {
    /// The file does not mention the column.
    Absent,
    Unset,
    Text {
        range: Range<usize>,
        is_quoted: bool,
    },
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

    pub(super) fn push(&mut self, cell: Option<&str>, is_quoted: bool) -> Result<(), Flaw> {
        self.check_room()?;
        self.put(self.count(), cell, is_quoted);
        Ok(())
    }

    /// Replaces all cells by the parts of `text`. An empty part is unset.
    pub(super) fn split(&mut self, text: &str, delimiter: u8) -> Result<(), Flaw> {
        self.clear();
        self.text.push_str(text);

        let mut start = 0;
        for end in memchr::memchr_iter(delimiter, text.as_bytes()).chain([text.len()]) {
            self.check_room()?;
            let span = Span::Text { range: start..end, is_quoted: false };
            self.spans.push(if start == end { Span::Unset } else { span });
            start = end + 1;
        }
        Ok(())
    }

    #[inline]
    fn check_room(&self) -> Result<(), Flaw> {
        if self.count() == CELLS_MAX {
            return Err(Flaw::new(format!("the line has more than {CELLS_MAX} cells")));
        }
        Ok(())
    }

    /// Replaces all cells by those of `other`, in another order. `sources` has the position in
    /// `other` of each cell that is not absent.
    pub(super) fn arrange(&mut self, other: &Self, sources: &[Option<usize>]) {
        self.text.clone_from(&other.text);
        let span = |at: &Option<usize>| at.map_or(Span::Absent, |at| other.spans[at].clone());
        self.spans.clear();
        self.spans.extend(sources.iter().map(span));
    }

    pub(super) fn set(&mut self, at: usize, cell: Option<&str>) {
        self.put(at, cell, true);
    }

    pub(super) fn put(&mut self, at: usize, cell: Option<&str>, is_quoted: bool) {
        if self.spans.len() <= at {
            self.spans.resize(at + 1, Span::Absent);
        }
        let start = self.text.len();
        self.text.push_str(cell.unwrap_or_default());
        let range = start..self.text.len();
        self.spans[at] = cell.map_or(Span::Unset, |_| Span::Text { range, is_quoted });
    }

    pub(super) fn get(&self, at: usize) -> Option<&str> {
        match self.spans.get(at)? {
            Span::Text { range, .. } => Some(&self.text[range.clone()]),
            Span::Absent | Span::Unset => None,
        }
    }

    /// Whether the file marks it as text, which cannot mean something else.
    pub(super) fn is_quoted(&self, at: usize) -> bool {
        matches!(self.spans.get(at), Some(Span::Text { is_quoted: true, .. }))
    }

    /// Whether it was set, be it to `None`.
    pub(super) fn has(&self, at: usize) -> bool {
        !matches!(self.spans.get(at), None | Some(Span::Absent))
    }

    pub(super) fn count(&self) -> usize {
        self.spans.len()
    }

    pub(super) fn are_unset(&self) -> bool {
        !self.spans.iter().any(|span| matches!(span, Span::Text { .. }))
    }
}
