//! The caller, metadata and randomness of a call.

use std::cell::RefCell;

use balsa_sdk::{Random, dynamic};

use super::undeclared;
use crate::call::reading;
use crate::definition;
use crate::js::engine::Arguments;
use crate::js::{Js, Result, range_error};

thread_local! {
    static RANDOM: RefCell<Option<Random>> = const { RefCell::new(None) };
}

pub(super) fn random(_: &Arguments) -> Result {
    let view = reading()?;
    let bits = RANDOM.with_borrow_mut(|random| random.get_or_insert_with(|| view.random()).u64());
    Ok(((bits >> 11) as f64 / (1_u64 << 53) as f64).into())
}

pub(super) fn next_id([last, ..]: &Arguments) -> Result {
    match last.to_u64()? {
        u64::MAX => Err(range_error("the next id does not fit u64")),
        last => Js::big(reading()?.next_id(last)),
    }
}

pub(super) fn person(import: fn() -> Option<String>) -> Result {
    reading()?;
    import().map_or(Ok(Js::UNDEFINED), |text| Js::array(text.split_terminator('\n').map(Js::text)))
}

pub(super) fn claims(_: &Arguments) -> Result {
    reading()?;
    dynamic::claims().map_or(Ok(Js::UNDEFINED), |text| table(&text))
}

pub(super) fn metadata(_: &Arguments) -> Result {
    reading()?;
    if definition::get().metadata.is_empty() {
        return Err(undeclared("the names of `metadata`"));
    }
    table(&dynamic::metadata().unwrap_or_default())
}

pub(super) fn add_metadata([is_trailer, name, value, _]: &Arguments) -> Result {
    let (view, name, value) = (reading()?, name.to_text()?, value.to_text()?);
    if !definition::get().has_response_metadata {
        return Err(undeclared("`responseMetadata: true`"));
    }
    match is_trailer.is_truthy() {
        true => view.add_trailer(&name, &value),
        false => view.add_header(&name, &value),
    }
    Ok(Js::UNDEFINED)
}

pub(super) fn table(text: &str) -> Result {
    Js::array(text.split_terminator('\n').map(|line| Js::array(line.split('\t').map(Js::text))))
}
