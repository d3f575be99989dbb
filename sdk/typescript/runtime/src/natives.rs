//! The functions of the global `__balsa`. `native.d.ts` documents them.

mod collation;
mod context;
pub(crate) mod effects;
mod entries;
mod loops;
pub(crate) mod methods;
mod rows;
mod settings;

use balsa_sdk::{Code, Level, dynamic};
use sha2::{Digest, Sha256};

use crate::call::{self, reading};
use crate::codec::Type;
use crate::js::engine::{self, Arguments, Native};
use crate::js::{Js, Result, Thrown, type_error};
use crate::{declared, definition, protos};

const ALL: &[(&str, Native)] = &[
    ("type", find_type),
    ("encode", |[of, message, ..]| Js::bytes(&protos::encode(Type(of.to_u32()?), message)?)),
    ("decode", decode),
    ("declare", |[of, ..]| declared::declare(of)),
    ("define", |[of, ..]| definition::define(of).map(|()| Js::UNDEFINED)),
    ("log", log),
    ("failCall", |[error, ..]| call::fail(error)),
    ("disguise", |[object, ..]| Ok(object.disguised())),
    ("utf8Encode", |[text, ..]| Js::bytes(text.shown()?.as_bytes())),
    ("utf8Decode", utf8_decode),
    ("collate", collation::collate),
    ("sha256", |[bytes, ..]| Js::bytes(&Sha256::digest(bytes.to_bytes()?))),
    ("percentEncode", effects::percent_encode),
    ("formEncode", effects::form_encode),
    ("get", rows::get),
    ("has", rows::has),
    ("set", rows::set),
    ("delete", rows::delete),
    ("open", loops::open),
    ("next", loops::next),
    ("close", loops::close),
    ("list", entries::list),
    ("page", entries::page),
    ("isReady", entries::is_ready),
    ("take", entries::take),
    ("now", |_| Ok(Js::time(Some(reading()?.now_ms())))),
    ("runningMs", |_| Ok(Js::time(Some(reading()?.running_ms())))),
    ("electedMs", |_| Ok(Js::time(Some(reading()?.elected_ms())))),
    ("dueMs", |_| Ok(Js::time(reading()?.due_ms()))),
    ("index", |_| Js::big(reading()?.index())),
    ("nextId", context::next_id),
    ("random", context::random),
    ("caller", |_| context::person(dynamic::caller)),
    ("origin", |_| context::person(dynamic::origin)),
    ("claims", context::claims),
    ("metadata", context::metadata),
    ("config", |_| context::table(settings::all()?)),
    ("setting", settings::text),
    ("integerSetting", settings::integer),
    ("addMetadata", context::add_metadata),
    ("invoke", effects::invoke),
    ("sendEffect", effects::send),
    ("withdraw", effects::withdraw),
    ("append", methods::append),
    ("send", methods::send),
    ("waitFor", methods::wait_for),
    ("waitUntil", methods::wait_until),
    ("keep", methods::keep),
    ("kept", methods::kept),
    ("seen", methods::seen),
    ("follow", methods::follow),
];

pub(crate) fn install() -> Result<()> {
    entries::intern_names();
    Js::global().set("__balsa", engine::natives(ALL)?)
}

/// The error for something whose import the build has removed.
#[cold]
fn undeclared(what: &str) -> Thrown {
    type_error(&format!("this needs {what} in defineModule"))
}

fn find_type([name, ..]: &Arguments) -> Result {
    let name = name.to_text()?;
    let found = protos::get().schema.find(&name).ok_or_else(|| definition::unknown(&name))?;
    Ok(f64::from(found.0).into())
}

fn decode([of, bytes, ..]: &Arguments) -> Result {
    Ok(protos::decode(Type(of.to_u32()?), &bytes.to_bytes()?, Code::DataLoss, "the message")?)
}

fn log([level, text, ..]: &Arguments) -> Result {
    let level = match level.to_u32()? {
        1 => Level::Error,
        2 => Level::Warn,
        3 => Level::Info,
        4 => Level::Debug,
        _ => Level::Trace,
    };
    dynamic::log(level, &text.shown()?);
    Ok(Js::UNDEFINED)
}

fn utf8_decode([bytes, is_fatal, ..]: &Arguments) -> Result {
    let bytes = bytes.to_bytes()?;
    match str::from_utf8(&bytes) {
        Ok(text) => Js::text(text),
        Err(_) if is_fatal.is_truthy() => Err(type_error("the bytes are not valid UTF-8")),
        Err(_) => Js::text(&String::from_utf8_lossy(&bytes)),
    }
}
