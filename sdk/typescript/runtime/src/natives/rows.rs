//! Single rows of collections.
//!
//! Arguments are encoded before the SDK gets them. So a getter that throws, or that writes, does so
//! before anything is read or written.

use super::loops::note;
use crate::call::{reading, writing};
use crate::declared::{self, Kind};
use crate::js::engine::Arguments;
use crate::js::{Js, Result};
use crate::values::Stored;

pub(super) fn get([id, key, ..]: &Arguments) -> Result {
    let (view, (of, _scope)) = (&reading()?, declared::enter(id)?);
    let value = |stored: Option<Stored>| stored.map_or(Ok(Js::UNDEFINED), |it| it.value());
    Ok(match &of.kind {
        Kind::Item(item) => value(item.get(view)?)?,
        Kind::Map(map, _) => value(map.get(view, &of.key.encode(key)?)?)?,
        Kind::Timer(timer) => Js::time(timer.get(view)?),
        Kind::Timers(timers) => Js::time(timers.get(view, &of.key.encode(key)?)?),
        _ => return Err(of.unfit()),
    })
}

pub(super) fn has(arguments @ [id, key, ..]: &Arguments) -> Result {
    let (view, of) = (&reading()?, declared::find(id)?);
    Ok(Js::from(match &of.kind {
        Kind::Item(item) => item.is_set(view),
        Kind::Map(map, _) => {
            balsa_sdk::dynamic::admit_read(map.name().as_bytes())?;
            map.contains(view, &of.key.encode(key)?)
        }
        _ => get(arguments)?.defined().is_some(),
    }))
}

pub(super) fn set([id, key, value, _]: &Arguments) -> Result {
    let (ctx, (of, _scope)) = (&mut writing()?, declared::enter(id)?);
    let time = || value.to_u64().map_err(|thrown| thrown.at(&format!("a time of `{}`", of.name)));
    match &of.kind {
        Kind::Item(item) => item.set(ctx, &Stored::new(value)?)?,
        Kind::Map(map, indexed) => {
            let (key, value) = (of.key.encode(key)?, Stored::new(value)?);
            let key = note(of, key);
            match indexed.get() {
                Some(indexed) => indexed.insert(ctx, &key, &value)?,
                None => map.insert(ctx, &key, &value)?,
            }
        }
        Kind::Timer(timer) => timer.set(ctx, time()?)?,
        Kind::Timers(timers) => {
            let (key, time_ms) = (of.key.encode(key)?, time()?);
            timers.set(ctx, &note(of, key), time_ms)?;
        }
        _ => return Err(of.unfit()),
    }
    Ok(Js::UNDEFINED)
}

pub(super) fn delete([id, key, ..]: &Arguments) -> Result {
    let (ctx, (of, _scope)) = (&mut writing()?, declared::enter(id)?);
    Ok(Js::from(match &of.kind {
        Kind::Item(item) => item.delete(ctx),
        Kind::Map(map, indexed) => match (indexed.get(), note(of, of.key.encode(key)?)) {
            (Some(indexed), key) => indexed.remove(ctx, &key)?.is_some(),
            (None, key) => map.remove(ctx, &key),
        },
        Kind::Timer(timer) => timer.cancel(ctx)?,
        Kind::Timers(timers) => timers.cancel(ctx, &note(of, of.key.encode(key)?))?,
        _ => return Err(of.unfit()),
    }))
}
