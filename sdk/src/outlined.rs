//! The crate `prost`, with functions for the usual fields that take less fuel and less code.
//!
//! The compiler would repeat a whole encoder and decoder for each field of each message. A message
//! with `#[prost(prost_path = "crate::outlined")]` calls shared functions instead. Generated
//! messages do the same, through [`private::prost`](crate::private::prost).
//!
//! Those functions take a short way for small numbers and for short texts in ASCII. They leave all
//! other values to prost, so bytes and errors are the same. Everything that is not replaced here is
//! prost's own.
#![allow(missing_docs)]

mod short;
#[cfg(test)]
mod tests;

pub use prost::*;
pub(crate) use short::{is_ascii, varint as short_varint};

/// Like [`Message::decode`], which would call a function for each key, and would reach the input
/// through two references.
pub(crate) fn decode<M: Message + Default>(mut input: bytes::Bytes) -> Result<M, DecodeError> {
    let mut message = M::default();
    while !input.is_empty() {
        let (tag, wire_type) = short::take_key(&mut input)?;
        message.merge_field(tag, wire_type, &mut input, encoding::DecodeContext::default())?;
    }
    Ok(message)
}

/// What derived code calls, under the names that it expects.
pub mod encoding {
    pub use prost::encoding::*;

    /// The functions for lists, which call those for one value.
    macro_rules! repeated {
        ($value:ty) => {
            #[inline(never)]
            pub fn encode_repeated(tag: u32, values: &[$value], out: &mut impl BufMut) {
                values.iter().for_each(|value| encode(tag, value, out));
            }

            #[inline(never)]
            pub fn encoded_len_repeated(tag: u32, values: &[$value]) -> usize {
                values.iter().map(|value| encoded_len(tag, value)).sum()
            }
        };
    }

    /// Replaces prost's module for each kind of varint, whose values have this type.
    macro_rules! varints {
        ($($kind:ident: $value:ty = $from_bits:expr),+) => {$(
            pub mod $kind {
                use prost::DecodeError;
                use prost::bytes::{Buf, BufMut};
                pub use prost::encoding::$kind::*;
                use prost::encoding::{DecodeContext, WireType};

                use crate::outlined::short;

                #[inline]
                pub fn encode(tag: u32, value: &$value, out: &mut impl BufMut) {
                    short::put_pair(tag, WireType::Varint, *value as u64, out);
                }

                #[inline]
                pub fn encoded_len(tag: u32, value: &$value) -> usize {
                    short::pair_len(tag, *value as u64)
                }

                #[inline(never)]
                pub fn merge(
                    wire_type: WireType,
                    value: &mut $value,
                    input: &mut impl Buf,
                    ctx: DecodeContext,
                ) -> Result<(), DecodeError> {
                    let bits = match short::varint(input.chunk()) {
                        Some((bits, len)) if wire_type == WireType::Varint => {
                            input.advance(len);
                            bits.into()
                        }
                        _ => short::any_varint(wire_type, input, ctx)?,
                    };
                    *value = $from_bits(bits);
                    Ok(())
                }

                repeated!($value);
            }
        )+};
    }

    varints!(
        bool: bool = |bits: u64| bits != 0,
        int32: i32 = |bits: u64| bits as i32,
        int64: i64 = |bits: u64| bits as i64,
        uint32: u32 = |bits: u64| bits as u32,
        uint64: u64 = std::convert::identity
    );

    // Derived code passes a `&String`, also through the functions for maps.
    #[allow(clippy::ptr_arg)]
    pub mod string {
        use prost::DecodeError;
        use prost::bytes::{Buf, BufMut};
        use prost::encoding::{DecodeContext, WireType};

        use crate::outlined::short;

        #[inline(never)]
        pub fn encode(tag: u32, value: &String, out: &mut impl BufMut) {
            short::put_pair(tag, WireType::LengthDelimited, value.len() as u64, out);
            out.put_slice(value.as_bytes());
        }

        #[inline]
        pub fn encoded_len(tag: u32, value: &String) -> usize {
            short::pair_len(tag, value.len() as u64) + value.len()
        }

        #[inline(never)]
        pub fn merge(
            wire_type: WireType,
            value: &mut String,
            input: &mut impl Buf,
            ctx: DecodeContext,
        ) -> Result<(), DecodeError> {
            match short::take_ascii(wire_type, input) {
                Some(text) => {
                    *value = text;
                    Ok(())
                }
                None => prost::encoding::string::merge(wire_type, value, input, ctx),
            }
        }

        #[inline(never)]
        pub fn merge_repeated(
            wire_type: WireType,
            values: &mut Vec<String>,
            input: &mut impl Buf,
            ctx: DecodeContext,
        ) -> Result<(), DecodeError> {
            let mut value = String::new();
            merge(wire_type, &mut value, input, ctx)?;
            values.push(value);
            Ok(())
        }

        repeated!(String);
    }
}
