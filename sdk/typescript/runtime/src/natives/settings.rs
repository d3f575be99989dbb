//! The settings of a module. Most commands read some, which must take little fuel.

use std::sync::OnceLock;

use balsa_sdk::{Status, dynamic};

use super::undeclared;
use crate::call::reading;
use crate::definition;
use crate::js::engine::Arguments;
use crate::js::{Js, Result};

/// A line for each: its name, a tab, and its value.
pub(super) fn all() -> Result<&'static str> {
    static ALL: OnceLock<String> = OnceLock::new();
    reading()?;
    if definition::get().configure.is_none() {
        return Err(undeclared("a function `configure`"));
    }
    Ok(ALL.get_or_init(|| dynamic::config().unwrap_or_default()))
}

fn find(name: &str) -> Result<Option<&'static str>> {
    Ok(all()?.split('\n').find_map(|line| line.strip_prefix(name)?.strip_prefix('\t')))
}

pub(super) fn text([name, ..]: &Arguments) -> Result {
    find(&name.to_text()?)?.map_or(Ok(Js::UNDEFINED), Js::text)
}

pub(super) fn integer([name, allowed, ..]: &Arguments) -> Result {
    let name = name.to_text()?;
    let Some(text) = find(&name)? else { return Ok(Js::UNDEFINED) };
    let wrong = |wanted: &str| {
        let why = format!("config.{name} is \"{text}\": it must be {wanted}");
        Err(Status::invalid_argument(why).into())
    };
    let number = match text.parse::<i64>() {
        Ok(number) if number.unsigned_abs() < 1 << 53 => number as f64,
        Ok(_) => return wrong("between -2^53 and 2^53"),
        Err(_) => return wrong("an integer"),
    };
    if allowed.defined().is_some() {
        let (min, max) = (allowed.get("min")?, allowed.get("max")?);
        if min.defined().is_some() && number < min.to_number()? {
            return wrong(&format!("at least {}", min.shown()?));
        }
        if max.defined().is_some() && number > max.to_number()? {
            return wrong(&format!("at most {}", max.shown()?));
        }
    }
    Ok(number.into())
}
