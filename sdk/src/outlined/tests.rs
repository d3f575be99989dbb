//! Compares the stand-in with prost itself.

use std::collections::BTreeMap;

use proptest::prelude::*;
use prost::Message;
use prost::bytes::{Buf, BufMut};

/// Defines a message with each kind of field that is replaced, with this stand-in for prost.
macro_rules! message {
    ($name:ident, $prost:tt) => {
        #[derive(Clone, PartialEq, Message)]
        #[prost(prost_path = $prost)]
        struct $name {
            #[prost(bool, tag = "1")]
            flag: bool,
            #[prost(int32, tag = "2")]
            small: i32,
            #[prost(uint32, optional, tag = "3")]
            count: Option<u32>,
            #[prost(string, tag = "4")]
            text: String,
            #[prost(string, repeated, tag = "5")]
            texts: Vec<String>,
            #[prost(int64, repeated, packed = "false", tag = "6")]
            numbers: Vec<i64>,
            #[prost(btree_map = "string, uint32", tag = "7")]
            table: BTreeMap<String, u32>,
            #[prost(uint32, repeated, tag = "8")]
            packed: Vec<u32>,
            #[prost(uint64, tag = "16")]
            large: u64,
        }
    };
}

message!(Ours, "crate::outlined");
message!(Theirs, "::prost");

/// Numbers of each length.
fn bits() -> impl Strategy<Value = u64> {
    (any::<u64>(), 0..64_u32).prop_map(|(bits, shift)| bits >> shift)
}

/// Mostly ASCII, with at most one other character at any place.
fn text() -> impl Strategy<Value = String> {
    prop_oneof!["[a-z]{0,20}[ä€]?[a-z]{0,20}", "[a-z]{120,135}"]
}

fn theirs() -> impl Strategy<Value = Theirs> {
    let texts = prop::collection::vec(text(), 0..3);
    (prop::array::uniform5(bits()), text(), texts).prop_map(|(bits, text, texts)| Theirs {
        flag: bits[0] % 2 == 0,
        small: bits[1] as i32,
        count: Some(bits[2] as u32),
        table: texts.iter().map(|text| (text.clone(), bits[0] as u32)).collect(),
        text,
        texts,
        numbers: vec![bits[3] as i64, 0, -1],
        packed: vec![bits[4] as u32, 1],
        large: bits[4],
    })
}

/// The message or the error, without the name of the type.
fn shown(decoded: Result<impl Message + std::fmt::Debug, prost::DecodeError>) -> String {
    format!("{decoded:?}").replace("Ours", "Theirs")
}

proptest! {
    #[test]
    fn messages_have_the_bytes_of_prost(theirs in theirs(), cut in any::<prop::sample::Index>()) {
        let bytes = theirs.encode_to_vec();
        let ours = Ours::decode(&bytes[..]).unwrap();
        prop_assert_eq!(shown(Ok(ours.clone())), shown(Ok(theirs)));
        prop_assert_eq!(ours.encoded_len(), bytes.len());
        prop_assert_eq!(&ours.encode_to_vec(), &bytes);

        // A buffer can have several pieces.
        let cut = cut.index(bytes.len());
        let mut written = vec![0; bytes.len()];
        let (front, back) = written.split_at_mut(cut);
        ours.encode(&mut front.chain_mut(back)).unwrap();
        prop_assert_eq!(&written, &bytes);
        prop_assert_eq!(Ours::decode(bytes[..cut].chain(&bytes[cut..])), Ok(ours));
    }

    #[test]
    fn damaged_bytes_give_the_result_of_prost(
        theirs in theirs(),
        places in any::<[prop::sample::Index; 2]>(),
        byte in any::<u8>(),
    ) {
        let mut bytes = theirs.encode_to_vec();
        let [changed, end] = places.map(|place| place.index(bytes.len()));
        bytes[changed] = byte;
        for bytes in [&bytes[..], &bytes[..end]] {
            let expected = shown(Theirs::decode(bytes));
            prop_assert_eq!(&shown(Ours::decode(bytes)), &expected);
            prop_assert_eq!(&shown(super::decode::<Ours>(bytes.to_vec().into())), &expected);
        }
    }
}

#[test]
fn a_varint_continues_in_the_next_chunk_of_a_buffer() {
    use prost::bytes::BufMut;

    let mut expected = Vec::new();
    prost::encoding::uint64::encode(300, &u64::MAX, &mut expected);
    for split in 0..=expected.len() {
        let mut bytes = vec![0; expected.len()];
        let (first, second) = bytes.split_at_mut(split);
        super::encoding::uint64::encode(300, &u64::MAX, &mut first.chain_mut(second));
        assert_eq!(bytes, expected, "split at {split}");
    }
}
