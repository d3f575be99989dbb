//! An error, with the way to the field that caused it.

use super::DEPTH_MAX;
use crate::js::{Js, Thrown};

pub(super) type Result<T> = std::result::Result<T, Fault>;

/// Only so many steps of a way are shown, from its end.
const STEPS_MAX: usize = 8;
/// Only so many characters of a value are shown.
const CHARACTERS_MAX: usize = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    Type,
    Range,
    /// An exception is pending, such as that of a getter.
    Thrown,
}

/// Boxed, so that results stay small.
#[derive(Debug)]
pub(super) struct Fault(Box<Details>);

#[derive(Debug)]
struct Details {
    cause: Cause,
    reason: String,
    way: String,
    steps: usize,
}

impl Fault {
    #[cold]
    pub(super) fn new(cause: Cause, reason: &str) -> Self {
        Self(Box::new(Details { cause, reason: reason.to_owned(), way: String::new(), steps: 0 }))
    }

    #[cold]
    pub(super) fn invalid(reason: &str) -> Self {
        Self::new(Cause::Type, reason)
    }

    #[cold]
    pub(super) fn expected(what: &str, found: &Js) -> Self {
        Self::invalid(&found.mismatch(what))
    }

    /// An error that begins with the value.
    #[cold]
    pub(super) fn range(value: &Js, reason: &str) -> Self {
        Self::new(Cause::Range, &format!("{} {reason}", show(value)))
    }

    #[cold]
    pub(super) fn too_deep() -> Self {
        Self::new(Cause::Range, &format!("messages are nested more than {DEPTH_MAX} deep"))
    }

    #[cold]
    pub(super) fn in_field(self, name: &Js) -> Self {
        self.within(&format!(".{}", show(name)))
    }

    /// Adds an index of a list, or a key of a map.
    #[cold]
    pub(super) fn at(self, key: &Js) -> Self {
        self.within(&format!("[{}]", show(key)))
    }

    fn within(mut self, step: &str) -> Self {
        if self.0.steps <= STEPS_MAX {
            self.0.way.insert_str(0, if self.0.steps < STEPS_MAX { step } else { ".." });
        }
        self.0.steps += 1;
        self
    }

    pub(super) fn cause(&self) -> Cause {
        self.0.cause
    }

    pub(super) fn text(&self, root: &str) -> String {
        format!("{root}{}: {}", self.0.way, self.0.reason)
    }
}

impl From<Thrown> for Fault {
    fn from(_: Thrown) -> Self {
        Self::new(Cause::Thrown, "an exception was thrown")
    }
}

fn show(value: &Js) -> String {
    let mut text = value.shown().unwrap_or_default();
    if let Some((end, _)) = text.char_indices().nth(CHARACTERS_MAX) {
        text.truncate(end);
        text.push_str("...");
    }
    text
}
