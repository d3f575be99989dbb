//! How far the change of a module has come.

use crate::admin::StageKind;

/// A stage of the change of a module.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Stage {
    /// For programs.
    pub kind: StageKind,
    /// For people.
    pub text: String,
}

impl Stage {
    /// A stage on which no program acts.
    pub fn other(text: &str) -> Self {
        Self { kind: StageKind::Other, text: text.into() }
    }

    /// The stage in a message from a node. `kind` is the number of a [`StageKind`].
    pub fn received(kind: i32, text: String) -> Self {
        Self { kind: StageKind::try_from(kind).unwrap_or(StageKind::Other), text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_text_of_a_stage_with_a_kind_is_not_read() {
        let kind_of = |number| Stage::received(number, "activating".into()).kind;
        assert_eq!(kind_of(StageKind::Uploading.into()), StageKind::Uploading);
        assert_eq!(kind_of(99), StageKind::Other, "a kind of a later release");
    }
}
