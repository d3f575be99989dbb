//! The short ways to read and write protobuf. Lengths here are small, so their sums cannot wrap.
#![allow(unsafe_code)]

use prost::DecodeError;
use prost::bytes::{Buf, BufMut, Bytes};
use prost::encoding::{self, DecodeContext, WireType};

/// The value and the length of the varint at the start, if it has one or two bytes.
#[inline(always)]
pub(crate) fn varint(bytes: &[u8]) -> Option<(u32, usize)> {
    match *bytes {
        [only @ ..0x80, ..] => Some((only.into(), 1)),
        [low, high @ ..0x80, ..] => Some((u32::from(low & 0x7f) | u32::from(high) << 7, 2)),
        _ => None,
    }
}

/// Reads the key of a field. Only usual keys of one byte take the short way.
#[inline(always)]
pub(super) fn take_key(input: &mut Bytes) -> Result<(u32, WireType), DecodeError> {
    match **input {
        [key @ 8..0x80, ..] if key & 5 == 0 => {
            input.advance(1);
            let wire_type = if key & 2 == 0 { WireType::Varint } else { WireType::LengthDelimited };
            Ok(((key >> 3).into(), wire_type))
        }
        _ => any_key(input),
    }
}

#[inline(never)]
fn any_key(input: &mut Bytes) -> Result<(u32, WireType), DecodeError> {
    encoding::decode_key(input)
}

/// Reads any other varint, or returns the error of prost.
#[inline(never)]
pub(super) fn any_varint(
    wire_type: WireType,
    input: &mut impl Buf,
    ctx: DecodeContext,
) -> Result<u64, DecodeError> {
    let mut bits = 0;
    encoding::uint64::merge(wire_type, &mut bits, input, ctx).map(|()| bits)
}

/// Reads a text of less than 16 KiB, if it is ASCII. Otherwise it reads nothing.
#[inline(always)]
pub(super) fn take_ascii(wire_type: WireType, input: &mut impl Buf) -> Option<String> {
    let bytes = input.chunk();
    let (len, start) = varint(bytes).filter(|_| wire_type == WireType::LengthDelimited)?;
    let end = start.wrapping_add(len as usize);
    let ascii = bytes.get(start..end).filter(|text| is_ascii(text))?;
    // SAFETY: ASCII is UTF-8.
    let text = unsafe { String::from_utf8_unchecked(ascii.to_vec()) };
    input.advance(end);
    Some(text)
}

/// Takes eight bytes at a time also from a short text, unlike the standard library.
#[inline(always)]
pub(crate) fn is_ascii(bytes: &[u8]) -> bool {
    let Some(last) = bytes.last_chunk() else {
        return bytes.iter().fold(0_u8, |all, byte| all | byte) < 0x80;
    };
    let (mut all, mut rest) = (u64::from_ne_bytes(*last), bytes);
    while let Some((word, later)) = rest.split_first_chunk() {
        all |= u64::from_ne_bytes(*word);
        rest = later;
    }
    all & 0x8080_8080_8080_8080 == 0
}

/// Writes a key, and the number or the length that follows it.
#[inline(never)]
pub(super) fn put_pair(tag: u32, wire_type: WireType, bits: u64, out: &mut impl BufMut) {
    let key = tag << 3 | wire_type as u32;
    let room = out.chunk_mut();
    if key < 0x80 && bits < 0x80 && room.len() >= 2 {
        room.write_byte(0, key as u8);
        room.write_byte(1, bits as u8);
        // SAFETY: these two bytes are written.
        unsafe { out.advance_mut(2) };
    } else {
        put_varint(key.into(), out);
        put_varint(bits, out);
    }
}

#[inline(never)]
fn put_varint(mut bits: u64, out: &mut impl BufMut) {
    let room = out.chunk_mut();
    if room.len() < encoding::encoded_len_varint(bits) {
        return encoding::encode_varint(bits, out);
    }

    let mut last = 0_usize;
    while bits >= 0x80 {
        room.write_byte(last, bits as u8 | 0x80);
        bits >>= 7;
        last = last.wrapping_add(1);
    }
    room.write_byte(last, bits as u8);
    // SAFETY: the bytes up to `last` are written.
    unsafe { out.advance_mut(last.wrapping_add(1)) };
}

/// How many bytes [`put_pair`] writes.
#[inline(always)]
pub(super) fn pair_len(tag: u32, bits: u64) -> usize {
    encoding::key_len(tag).wrapping_add(encoding::encoded_len_varint(bits))
}
