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
/// The most that wait: 8 MiB.
const UNITS_MAX: usize = 128;

#[derive(Default)]
pub(super) struct Gathered {
    /// By the number of their first page.
    units: BTreeMap<usize, Unit>,
    /// Those that were written, for their memory.
    spare: Vec<Unit>,
}

/// [`WRITE_PAGES`] neighbouring pages, each at its place.
struct Unit {
    bytes: Vec<u8>,
    is_waiting: [bool; WRITE_PAGES],
}

impl Gathered {
    /// Adds the pages at `offset`. If too many wait, all are written to `file`.
    pub(super) fn add(&mut self, file: &dyn File, offset: u64, pages: &[u8]) -> io::Result<()> {
        for (page, content) in numbered(offset, pages) {
            let at = page % WRITE_PAGES;
            let unused = || self.spare.pop().unwrap_or_else(Unit::new);
            let unit = self.units.entry(page - at).or_insert_with(unused);
            unit.bytes[at * PAGE_BYTES..][..PAGE_BYTES].copy_from_slice(content);
            unit.is_waiting[at] = true;
        }
        if self.units.len() < UNITS_MAX { Ok(()) } else { self.write(file) }
    }

    /// Writes all pages that wait.
    pub(super) fn write(&mut self, file: &dyn File) -> io::Result<()> {
        for (&first_page, unit) in &self.units {
            unit.write(file, first_page)?;
        }

        for mut unit in std::mem::take(&mut self.units).into_values() {
            unit.is_waiting.fill(false);
            self.spare.push(unit);
        }
        Ok(())
    }
}

impl Unit {
    fn new() -> Self {
        Self { bytes: vec![0; WRITE_PAGES * PAGE_BYTES], is_waiting: [false; WRITE_PAGES] }
    }

    fn write(&self, file: &dyn File, first_page: usize) -> io::Result<()> {
        let mut start = 0;
        for run in self.is_waiting.chunk_by(|left, right| left == right) {
            let end = start + run.len() * PAGE_BYTES;
            if run[0] {
                file.write_at(&self.bytes[start..end], (first_page * PAGE_BYTES + start) as u64)?;
            }
            start = end;
        }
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
            if mark % 20 == 0 {
                gathered.write(&*file).unwrap();
            }
            let start = dice.below(190) * PAGE_BYTES;
            let pages = &mut expected[start..][..PAGE_BYTES << dice.below(4)];
            pages.fill(mark);
            gathered.add(&*file, start as u64, pages).unwrap();
        }
        gathered.write(&*file).unwrap();

        assert!(disk.content("file") == expected);
    }
}
