//! Pages that wait in memory, so that neighbours are written together.
//!
//! redb writes its pages one by one, in the order of a hash table. A new file has long runs of
//! them, and the kernel needs a third of the time if it gets those in larger writes.

use std::collections::BTreeMap;
use std::io;

use super::File;
use super::pages::numbered;
use super::sums::PAGE_BYTES;

/// Pages in one write. Linux caches a write as one unit (a folio), and goes through the whole unit
/// whenever a checkpoint changes one of its pages.
const WRITE_PAGES: usize = 16;
/// The most that waits, apart from the last page.
const BYTES_MAX: usize = 8 * 1024 * 1024;

#[derive(Default)]
pub(super) struct Gathered {
    bytes: Vec<u8>,
    /// By the number of a page, where its newest content begins in `bytes`.
    starts: BTreeMap<usize, usize>,
}

impl Gathered {
    /// Adds the pages at `offset`. If too many wait, all are written to `file`.
    pub(super) fn add(&mut self, file: &dyn File, offset: u64, pages: &[u8]) -> io::Result<()> {
        for (page, content) in numbered(offset, pages) {
            self.starts.insert(page, self.bytes.len());
            self.bytes.extend_from_slice(content);
        }
        if self.bytes.len() < BYTES_MAX { Ok(()) } else { self.write(file) }
    }

    /// Writes all pages that wait.
    pub(super) fn write(&mut self, file: &dyn File) -> io::Result<()> {
        let mut run = Vec::new();
        for (&page, &start) in &self.starts {
            run.extend_from_slice(&self.bytes[start..start + PAGE_BYTES]);

            let next = page + 1;
            if next.is_multiple_of(WRITE_PAGES) || !self.starts.contains_key(&next) {
                file.write_at(&run, (next * PAGE_BYTES - run.len()) as u64)?;
                run.clear();
            }
        }

        self.bytes.clear();
        self.starts.clear();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::Disk;
    use crate::testing::sim_disk::{Dice, SimDisk};

    #[test]
    fn overlapping_pages_give_the_file_that_single_writes_would() {
        let disk = SimDisk::default();
        let file = disk.create("file".as_ref()).unwrap();
        let mut expected = vec![0; 200 * PAGE_BYTES];
        file.set_size(expected.len() as u64).unwrap();

        let mut dice = Dice(123);
        let mut gathered = Gathered::default();
        for mark in 1..=60 {
            let start = dice.below(190) * PAGE_BYTES;
            let pages = &mut expected[start..][..PAGE_BYTES << dice.below(4)];
            pages.fill(mark);
            gathered.add(&*file, start as u64, pages).unwrap();
        }
        gathered.write(&*file).unwrap();

        assert!(disk.content("file") == expected);
    }
}
