//! Protobuf's wire format.

use super::DEPTH_MAX;
use super::fault::{Fault, Result};

pub(super) const VARINT: u32 = 0;
pub(super) const FIXED_64: u32 = 1;
pub(super) const DELIMITED: u32 = 2;
pub(super) const GROUP: u32 = 3;
pub(super) const GROUP_END: u32 = 4;
pub(super) const FIXED_32: u32 = 5;

/// The content of a field. Its wire type says which of the two it has.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Raw<'a> {
    pub(super) bits: u64,
    pub(super) bytes: &'a [u8],
}

/// The bytes that are left to read.
#[derive(Debug, Clone, Copy)]
pub(super) struct Reader<'a>(pub(super) &'a [u8]);

impl<'a> Reader<'a> {
    /// Reads the number and the wire type of a field.
    #[inline(always)]
    pub(super) fn key(&mut self) -> Result<(u32, u32)> {
        match u32::try_from(self.varint()?) {
            Ok(key @ 8..) => Ok((key >> 3, key & 7)),
            _ => Err(Fault::invalid("invalid field number")),
        }
    }

    /// Reads the next key if it is this one, in one or two bytes.
    #[inline(always)]
    pub(super) fn skip_key(&mut self, expected: u32) -> bool {
        let (key, rest) = match self.0 {
            [key @ ..0x80, rest @ ..] => (u32::from(*key), rest),
            [low, high @ ..0x80, rest @ ..] => {
                (u32::from(low & 0x7f) | u32::from(*high) << 7, rest)
            }
            _ => return false,
        };
        let is_next = key == expected;
        if is_next {
            self.0 = rest;
        }
        is_next
    }

    /// Reads what follows a key, in a message at `depth`.
    #[inline(always)]
    pub(super) fn content(&mut self, number: u32, wire: u32, depth: u32) -> Result<Raw<'a>> {
        let mut raw = Raw::default();
        match wire {
            VARINT => raw.bits = self.varint()?,
            DELIMITED => raw.bytes = self.delimited()?,
            FIXED_64 => raw.bits = u64::from_le_bytes(self.fixed()?),
            FIXED_32 => raw.bits = u32::from_le_bytes(self.fixed()?).into(),
            GROUP => raw.bytes = self.group(number, depth + 1)?,
            _ => return Err(Fault::invalid("invalid wire type")),
        }
        Ok(raw)
    }

    #[inline(always)]
    pub(super) fn delimited(&mut self) -> Result<&'a [u8]> {
        let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
        let (bytes, rest) = self.0.split_at_checked(length).ok_or_else(cut_off)?;
        self.0 = rest;
        Ok(bytes)
    }

    #[inline(always)]
    pub(super) fn varint(&mut self) -> Result<u64> {
        let (bits, rest) = match self.0 {
            [byte @ ..0x80, rest @ ..] => ((*byte).into(), rest),
            bytes => long_varint(bytes)?,
        };
        self.0 = rest;
        Ok(bits)
    }

    fn fixed<const N: usize>(&mut self) -> Result<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(cut_off)?;
        self.0 = rest;
        Ok(*bytes)
    }

    fn group(&mut self, number: u32, depth: u32) -> Result<&'a [u8]> {
        if depth > DEPTH_MAX {
            return Err(Fault::too_deep());
        }
        let all = self.0;
        loop {
            let length = all.len() - self.0.len();
            let (inner, wire) = self.key()?;
            if (inner, wire) == (number, GROUP_END) {
                return Ok(&all[..length]);
            }
            self.content(inner, wire, depth)?;
        }
    }
}

/// Returns the number and the bytes after it. It takes no reader, so that one can stay in locals.
#[inline(never)]
fn long_varint(mut bytes: &[u8]) -> Result<(u64, &[u8])> {
    let (mut bits, mut shift) = (0, 0_u64);
    while let [byte, rest @ ..] = bytes {
        bits |= u64::from(byte & 0x7f) << shift;
        if shift == 63 && *byte > 1 {
            return Err(Fault::invalid("a number has more than 64 bits"));
        }
        if *byte < 0x80 {
            return Ok((bits, rest));
        }
        (bytes, shift) = (rest, shift + 7);
    }
    Err(cut_off())
}

fn cut_off() -> Fault {
    Fault::invalid("the message is cut off")
}

#[inline(never)]
pub(super) fn put_varint(out: &mut Vec<u8>, mut bits: u64) {
    while bits >= 0x80 {
        out.push(bits as u8 | 0x80);
        bits >>= 7;
    }
    out.push(bits as u8);
}

/// Writes a key with the number or the length that follows it.
#[inline(always)]
pub(super) fn put_pair(out: &mut Vec<u8>, key: u32, bits: u32) {
    if key | bits < 0x80 {
        out.push(key as u8);
        out.push(bits as u8);
    } else {
        put_varint(out, key.into());
        put_varint(out, bits.into());
    }
}

#[inline(always)]
pub(super) fn put_key(out: &mut Vec<u8>, number: u32, wire: u32) {
    put_varint(out, (number << 3 | wire).into());
}

#[inline(always)]
pub(super) fn put_number(out: &mut Vec<u8>, wire: u32, bits: u64) {
    match wire {
        FIXED_64 => out.extend_from_slice(&bits.to_le_bytes()),
        FIXED_32 => out.extend_from_slice(&(bits as u32).to_le_bytes()),
        _ => put_varint(out, bits),
    }
}

pub(super) fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

/// Begins a field whose length is not known yet. Returns where its content starts, for [`close`].
pub(super) fn open(out: &mut Vec<u8>, number: u32) -> usize {
    put_key(out, number, DELIMITED);
    out.push(0);
    out.len()
}

/// Writes the length before the content, which moves if one byte is not enough.
pub(super) fn close(out: &mut Vec<u8>, start: usize) {
    let end = out.len();
    if end - start < 0x80 {
        out[start - 1] = (end - start) as u8;
        return;
    }
    let mut length = Vec::new();
    put_varint(&mut length, (end - start) as u64);
    let moved = start - 1 + length.len();
    out.extend_from_slice(&length[1..]);
    out.copy_within(start..end, moved);
    out[start - 1..moved].copy_from_slice(&length);
}
