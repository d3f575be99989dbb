//! A member of gzip (RFC 1952), made of parts that were deflated alone, and of stored blocks.

use std::mem;

use bytes::Bytes;
use flate2::Crc;

/// Deflate, without a name or a time, from an unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// More is not copied.
const SMALL_BYTES: usize = 1024;

pub(super) struct Member {
    crc: Crc,
    pieces: Vec<Bytes>,
    /// What follows them.
    small: Vec<u8>,
}

impl Member {
    pub(super) fn new() -> Self {
        Self { crc: Crc::new(), pieces: Vec::new(), small: HEADER.into() }
    }

    /// Adds `data` as it is.
    pub(super) fn store(&mut self, mut data: Bytes) {
        self.crc.update(&data);
        while !data.is_empty() {
            let block = data.split_to(data.len().min(u16::MAX.into()));
            self.begin_block(false, block.len() as u16);
            match block.len() {
                0..=SMALL_BYTES => self.small.extend_from_slice(&block),
                _ => self.push(block),
            }
        }
    }

    /// Adds blocks that inflate to `plain`, refer to nothing before them, and end at a whole byte.
    pub(super) fn add_deflated(&mut self, plain: &[u8], deflated: Bytes) {
        self.crc.update(plain);
        self.push(deflated);
    }

    /// Takes all so far. It ends with an empty block: some decoders, like Go's, wait for that.
    pub(super) fn flush(&mut self) -> Vec<Bytes> {
        if !self.small.is_empty() || !self.pieces.is_empty() {
            self.begin_block(false, 0);
        }
        self.take()
    }

    /// Takes the rest, with the end. The first piece of all is a small one.
    pub(super) fn finish(mut self) -> Vec<Bytes> {
        self.begin_block(true, 0);
        self.small.extend([self.crc.sum(), self.crc.amount()].map(u32::to_le_bytes).as_flattened());
        self.take()
    }

    fn begin_block(&mut self, is_last: bool, length: u16) {
        self.small.push(is_last.into());
        self.small.extend([length, !length].map(u16::to_le_bytes).as_flattened());
    }

    fn push(&mut self, piece: Bytes) {
        self.pieces.extend([mem::take(&mut self.small).into(), piece]);
    }

    fn take(&mut self) -> Vec<Bytes> {
        self.pieces.push(mem::take(&mut self.small).into());
        mem::take(&mut self.pieces)
    }
}
