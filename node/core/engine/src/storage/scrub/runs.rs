//! Reads neighbouring pages for the scrub together.
//!
//! A read past the system's cache takes about as much processor time for one page as for many.
//! Each inner page names the pages that come next, so no free page is read.

use std::ops::Range;

use super::super::pages::Pages;
use super::super::{Error, hints};
use super::STEP_BYTES;

/// The pages of one walk through the rows.
#[derive(Default)]
pub(super) struct Runs {
    /// Below the last inner page, in the order of their keys.
    children: Vec<Range<u64>>,
    /// Where `bytes` are in the file.
    start: u64,
    /// Verified pages.
    bytes: Vec<u8>,
}

impl Runs {
    /// Like [`Pages::read_from_disk`], for a page of the commit with this header.
    pub(super) fn read(
        &mut self,
        pages: &Pages,
        header: &[u8],
        offset: u64,
        page: &mut [u8],
    ) -> Result<(), Error> {
        if self.kept(offset, page.len()).is_none() {
            self.read_run(pages, offset);
        }
        match self.kept(offset, page.len()) {
            Some(kept) => page.copy_from_slice(kept),
            None => pages.read_from_disk(offset, page)?,
        }

        let children = hints::children(page, header);
        if !children.is_empty() {
            self.children = children;
        }
        Ok(())
    }

    fn kept(&self, offset: u64, length: usize) -> Option<&[u8]> {
        let skipped = offset.checked_sub(self.start)?;
        self.bytes.get(skipped as usize..)?.get(..length)
    }

    /// Keeps nothing after an error. The pages are then read alone, which names the bad one.
    fn read_run(&mut self, pages: &Pages, offset: u64) {
        let Some(end) = run_end(&self.children, offset) else { return };
        self.start = offset;
        self.bytes.resize((end - offset) as usize, 0);
        if pages.read_from_disk(offset, &mut self.bytes).is_err() {
            self.bytes.clear();
        }
    }
}

/// The end of the children that directly follow the one at `offset`. `None` if there are none.
fn run_end(children: &[Range<u64>], offset: u64) -> Option<u64> {
    let first = children.iter().position(|child| child.start == offset)?;
    let follows =
        |pair: &&[Range<u64>]| pair[1].start == pair[0].end && pair[1].end - offset <= STEP_BYTES;
    children[first..].windows(2).take_while(follows).last().map(|pair| pair[1].end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_run_ends_at_a_gap_or_after_a_step() {
        let pages = [7, 8, 9, 3].into_iter().chain(20..60);
        let children: Vec<_> = pages.map(|page: u64| page * 4096..(page + 1) * 4096).collect();
        let end = |page: u64| run_end(&children, page * 4096).map(|end| end / 4096);
        assert_eq!([7, 8, 20].map(end), [Some(10), Some(10), Some(36)]);
        assert_eq!([9, 3, 10].map(end), [None; 3]);
    }
}
