//! The values that a module's code names.

use bytes::Bytes;

use super::Draw;
use super::topics::Class;
use super::tree::Value;

/// Texts and numbers of some code.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Constants {
    /// In UTF-8.
    pub texts: Vec<Bytes>,
    /// Their neighbours are drawn too.
    pub numbers: Vec<i128>,
}

impl Draw<'_> {
    pub(super) fn constant(&mut self, class: Class) -> Option<Value> {
        let of = self.constants.iter().find(|_| self.dice.percent(85))?;
        if class == Class::Text {
            return self.dice.pick(&of.texts).cloned().map(Value::Text);
        }
        // A compiler turns `>= 100` into `> 99`.
        let number = self.dice.pick(&of.numbers)?;
        Some(Value::Number(number.saturating_add(self.dice.among([0, 0, 0, 1, -1]))))
    }
}
