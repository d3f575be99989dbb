//! How collections are stored. A module can have stored anything in them.

use std::ops::ControlFlow;

use balsa_sdk::abi::{self, Collection, Record};
use balsa_sdk::{Item, VERSION_FIELD};
use bytes::Bytes;
use prost::Message;
use prost::encoding::{WireType, decode_key, decode_varint};

use crate::state_machine::View;
use crate::storage::keys::{self, Key};
use crate::wasm::HostFault;

/// The state of one module.
#[derive(Debug, Clone, Copy)]
pub struct Rows<'a> {
    /// The state of all modules.
    pub view: &'a View,
    /// The module's name.
    pub module: &'a str,
}

/// A row of `Versions`.
#[derive(Message)]
pub struct Version {
    /// The log index at which it began.
    #[prost(uint64, tag = "1")]
    pub since: u64,
    /// `None` if the entry was removed.
    #[prost(bytes = "bytes", optional, tag = "2")]
    pub value: Option<Bytes>,
}

impl Rows<'_> {
    /// What the SDK has recorded about the last activation.
    pub fn record(self) -> Result<Option<Record>, HostFault> {
        let key = record_key();
        let row = self.view.state().get(&Key::State { module: self.module, key: &key }.encode())?;
        Ok(row.and_then(|row| Record::decode(&*row).ok()))
    }

    /// The background work on a collection, until it is done.
    pub fn work(self, name: &str) -> Result<Option<abi::Work>, HostFault> {
        let key = balsa_sdk::Map::<String, abi::Work>::new(abi::WORK).stored_key(name);
        let row = self.view.state().get(&Key::State { module: self.module, key: &key }.encode())?;
        Ok(row.and_then(|row| abi::Work::decode(&*row).ok()))
    }

    /// Counts the rows of a collection.
    pub fn count(self, of: &Collection) -> Result<u64, HostFault> {
        self.each(&prefix(of), |_, _| ())
    }

    /// Counts the entries of a schedule that wait for a retry. They are not among its rows.
    pub fn retries(self, schedule: &str) -> Result<u64, HostFault> {
        self.each(&retries_prefix(schedule), |_, _| ())
    }

    /// Visits the values of a collection; `None` for a row that does not decode.
    pub fn each_value(
        self,
        of: &Collection,
        mut visit: impl FnMut(Option<&[u8]>),
    ) -> Result<u64, HostFault> {
        let mut parts = Vec::new();
        self.each(&prefix(of), |key, row| match of.kind() {
            // These only order the past versions by their end.
            abi::Kind::Versions if key.first() == Some(&2) => {}
            abi::Kind::Versions => match Version::decode(row) {
                Ok(Version { value: None, .. }) => {}
                row => visit(row.ok().and_then(|row| row.value).as_deref()),
            },
            abi::Kind::Journal => {
                let Ok(part) = Vec::<u8>::decode(row) else { return visit(None) };
                parts.extend(part);
                // The key ends in the number of the part, an i8 that counts up to 0.
                if key.last().is_none_or(|number| *number >= 0x80) {
                    visit(Some(&std::mem::take(&mut parts)));
                }
            }
            _ => visit(Some(row)),
        })
    }

    /// Visits the rows with a prefix, by the rest of their keys. Returns how many there are.
    pub fn each(
        self,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], &[u8]),
    ) -> Result<u64, HostFault> {
        let (start, mut count) = ([&keys::state_prefix(self.module), prefix].concat(), 0);
        self.view.state().each(&start, keys::after_prefix(&start).as_deref(), |key, value| {
            visit(&key[start.len()..], value);
            count += 1;
            ControlFlow::Continue(())
        })?;
        Ok(count)
    }
}

/// The key of [`Rows::record`].
pub fn record_key() -> Vec<u8> {
    Item::<Record>::new(abi::RECORD).stored_key()
}

/// How the keys of a collection begin.
pub fn prefix(of: &Collection) -> Vec<u8> {
    [of.name.as_bytes(), &[u8::from(of.kind() != abi::Kind::Item)]].concat()
}

/// The same for the entries of a schedule that wait for a retry.
pub fn retries_prefix(schedule: &str) -> Vec<u8> {
    [abi::FAILED.as_bytes(), &[1], schedule.as_bytes(), &[0]].concat()
}

/// The mark at the start of a value, and the rest. Without one, the version is 0.
pub fn split_version(value: &[u8]) -> Option<(u64, &[u8])> {
    let mut rest = value;
    match decode_key(&mut rest) {
        Ok((VERSION_FIELD, WireType::Varint)) => Some((decode_varint(&mut rest).ok()?, rest)),
        _ => Some((0, value)),
    }
}
