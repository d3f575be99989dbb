//! Rows and the tags of effects for operators, [decoded](balsa_engine::inspect::row_json) to JSON.

mod page;
mod preview;
mod tags;
#[cfg(test)]
mod tests;

pub(super) use self::page::page;
pub(super) use self::tags::show_effects;
