//! Checked rows, in a temporary file without a name. So the rows cannot change between their
//! check and their import.

use std::fs::File;
use std::io::{self, BufReader, BufWriter, Read, Seek, Write};

use bytes::Bytes;

const BUFFER_BYTES: usize = 1 << 16;

pub(super) struct Spool {
    file: BufWriter<File>,
    pub(super) count: u64,
}

pub(super) struct Spooled {
    pub(super) line: u64,
    pub(super) key: Bytes,
    pub(super) value: Bytes,
}

impl Spool {
    pub(super) fn new() -> io::Result<Self> {
        Ok(Self { file: BufWriter::with_capacity(BUFFER_BYTES, tempfile::tempfile()?), count: 0 })
    }

    pub(super) fn push(&mut self, line: u64, key: &[u8], value: &[u8]) -> io::Result<()> {
        self.count += 1;
        let head = [line, key.len() as u64, value.len() as u64].map(u64::to_le_bytes);
        [head.as_flattened(), key, value].iter().try_for_each(|part| self.file.write_all(part))
    }

    /// From the first row on.
    pub(super) fn rows(&mut self) -> io::Result<impl Iterator<Item = io::Result<Spooled>>> {
        self.file.rewind()?;
        let mut file = BufReader::with_capacity(BUFFER_BYTES, self.file.get_ref());
        Ok((0..self.count).map(move |_| {
            let mut head = [[0; 8]; 3];
            file.read_exact(head.as_flattened_mut())?;
            let [line, key_length, value_length] = head.map(u64::from_le_bytes);
            let mut both = vec![0; (key_length + value_length) as usize];
            file.read_exact(&mut both)?;
            let mut value = Bytes::from(both);
            Ok(Spooled { line, key: value.split_to(key_length as usize), value })
        }))
    }
}
