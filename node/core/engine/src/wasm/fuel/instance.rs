//! What a new instance costs, before its start function.
//!
//! With constant globals, a plain table and dense data, as compilers make them, it is free.

use wasmparser::{
    ConstExpr, DataKind, DataSectionReader, Element, ElementItems, ElementKind, Operator, Payload,
    Result,
};

use super::UNCHECKED_MAX;

/// Data that spans less is free, and so is data that fills more than half of its span.
const SPARSE_BYTES: u64 = 16 << 20;

/// Follows the sections of a module.
#[derive(Debug, Default)]
pub(in crate::wasm) struct InstanceCost {
    costs_fuel: bool,
    has_start: bool,
    /// Of globals and passive elements, which come first.
    first: u64,
    /// Of each active segment that is not free: offset, length, and its elements' expressions.
    elements: Vec<[u64; 3]>,
    data: Data,
}

#[derive(Debug, Default)]
enum Data {
    #[default]
    None,
    Mapped,
    Copied(u64),
}

impl InstanceCost {
    pub(in crate::wasm) fn section(&mut self, payload: &Payload<'_>) -> Result<()> {
        match payload {
            Payload::GlobalSection(globals) => {
                for global in globals.clone() {
                    let global = global?;
                    let fuel = instructions(&global.init_expr);
                    if fuel > 1 || global.ty.content_type.is_reference_type() {
                        self.costs_fuel = true;
                        self.first += fuel;
                    }
                }
            }
            Payload::StartSection { .. } => (self.costs_fuel, self.has_start) = (true, true),
            Payload::ElementSection(segments) => {
                for segment in segments.clone() {
                    self.element(segment?);
                }
            }
            Payload::DataSection(segments) => self.data(segments.clone())?,
            _ => {}
        }
        Ok(())
    }

    fn element(&mut self, segment: Element<'_>) {
        let (length, expressions) = match segment.items {
            ElementItems::Functions(items) => (u64::from(items.count()), None),
            // The expression of a reference is one instruction.
            ElementItems::Expressions(_, items) => (items.count().into(), Some(items.count())),
        };
        let fuel = expressions.map_or(0, u64::from);
        match segment.kind {
            ElementKind::Declared => return,
            ElementKind::Passive => self.first += fuel,
            ElementKind::Active { offset_expr, .. } => {
                let offset = instructions(&offset_expr);
                if offset == 1 && expressions.is_none() && self.elements.is_empty() {
                    return;
                }
                self.elements.push([offset, length, fuel]);
            }
        }
        self.costs_fuel = true;
    }

    fn data(&mut self, segments: DataSectionReader<'_>) -> Result<()> {
        let (mut offsets, mut bytes, mut is_computed) = (0, 0, false);
        let (mut start, mut end) = (u64::MAX, 0);
        for segment in segments {
            let segment = segment?;
            let DataKind::Active { offset_expr, .. } = segment.kind else { continue };
            let length = segment.data.len() as u64;
            offsets += instructions(&offset_expr);
            bytes += length;
            match literal(&offset_expr).map(u64::from) {
                Some(_) if length == 0 => {}
                Some(at) => (start, end) = (start.min(at), end.max(at + length)),
                None => is_computed = true,
            }
        }
        if is_computed || end.saturating_sub(start) >= SPARSE_BYTES.max(2 * bytes) {
            (self.costs_fuel, self.data) = (true, Data::Copied(offsets + bytes));
        } else if bytes > 0 {
            self.data = Data::Mapped;
        }
        Ok(())
    }

    /// Unless it is 0, a call with no more than this runs out.
    pub(in crate::wasm) fn fuel(&self) -> u64 {
        // What is due is paid at the next long segment, copied data or start function, or never.
        let (mut paid, mut due) = (u64::from(self.costs_fuel), self.first);
        for [offset, length, expressions] in &self.elements {
            due += offset + length;
            if *length > UNCHECKED_MAX {
                paid += std::mem::take(&mut due);
            }
            due += expressions;
        }
        let rest = match self.data {
            Data::Copied(fuel) => due + fuel,
            Data::None if self.has_start => due,
            Data::None | Data::Mapped => 0,
        };
        paid + rest + u64::from(self.has_start)
    }
}

/// Without its `end`.
fn instructions(expression: &ConstExpr<'_>) -> u64 {
    expression.get_operators_reader().into_iter().skip(1).count() as u64
}

/// The value of an expression that is a single `i32.const`.
pub(super) fn literal(expression: &ConstExpr<'_>) -> Option<u32> {
    let mut reader = expression.get_operators_reader();
    match (reader.read(), reader.read()) {
        (Ok(Operator::I32Const { value }), Ok(Operator::End)) => Some(value.cast_unsigned()),
        _ => None,
    }
}
