//! Finds the texts and numbers that a module's code compares its input with.
//!
//! A build of TypeScript lists its literals in a section. Compiled code is searched for patterns,
//! and a wrong guess only costs some steps.

use std::collections::{BTreeMap, BTreeSet};

use balsa_fuzz::Constants;
use bytes::Bytes;
use wasmparser::{DataKind, KnownCustom, Name, Operator, Parser, Payload};

const TEXT_BYTES_MAX: usize = 64;
/// Words of memory that are read as a table of texts.
const TABLE_WORDS: i64 = 64;

/// The constants of the author's code, and then those of its libraries.
pub(super) fn of(wasm: &[u8], module: &str) -> wasmparser::Result<Vec<Constants>> {
    let mut data = Data::default();
    let mut bodies = Vec::new();
    let mut names = BTreeMap::new();
    let mut imports = 0;
    for payload in Parser::new(0).parse_all(wasm) {
        match payload? {
            // A module imports only functions.
            Payload::ImportSection(all) => imports = all.into_imports().count() as u32,
            Payload::CodeSectionEntry(body) => bodies.push(body),
            Payload::DataSection(all) => {
                for segment in all.into_iter().map_while(Result::ok) {
                    if let DataKind::Active { offset_expr, .. } = segment.kind
                        && let Operator::I32Const { value } =
                            offset_expr.get_operators_reader().read()?
                    {
                        data.0.insert(value.into(), segment.data);
                    }
                }
            }
            Payload::CustomSection(it) if it.name() == "balsa.constants" => {
                return Ok(vec![listed(it.data())]);
            }
            Payload::CustomSection(it) => {
                let KnownCustom::Name(parts) = it.as_known() else { continue };
                for part in parts.into_iter().map_while(Result::ok) {
                    let Name::Function(all) = part else { continue };
                    names.extend(
                        all.into_iter().map_while(Result::ok).map(|it| (it.index, it.name)),
                    );
                }
            }
            _ => {}
        }
    }
    let mut own = Found::default();
    let mut others = Found::default();
    for (index, body) in (imports..).zip(bodies) {
        let code = body.get_operators_reader()?.into_iter().map(|it| it.map(|it| Op::of(&it)));
        let code = code.collect::<Result<Vec<_>, _>>()?;
        let is_own = names.get(&index).is_none_or(|it| is_authors(it, module));
        let found = if is_own { &mut own } else { &mut others };
        found.add_operands(&code, &data);
        found.add_inlined_texts(&code);
    }
    Ok(vec![own.into(), others.into()])
}

/// Lines: a number, or `"` and a text.
fn listed(section: &[u8]) -> Constants {
    let mut found = Found::default();
    for line in String::from_utf8_lossy(section).lines() {
        match line.strip_prefix('"') {
            Some(text) => found.add_text(text.as_bytes()),
            None => found.numbers.extend(line.parse::<i128>()),
        }
    }
    found.into()
}

/// Methods are often inlined into the export, and handlers into `call_once`.
fn is_authors(symbol: &str, module: &str) -> bool {
    let name = module.replace('-', "_");
    let marks = [format!("{}{name}", name.len()), format!("${name}.."), "6FnOnce9call_once".into()];
    symbol == "balsa_call" || marks.iter().any(|it| symbol.contains(it))
}

/// What matters of an instruction.
#[derive(Clone, Copy)]
enum Op {
    Const(i64),
    Load { offset: i64, bytes: usize },
    Add,
    Compare,
    Other,
}

impl Op {
    fn of(operator: &Operator<'_>) -> Self {
        use Operator as O;
        let load = |at: &wasmparser::MemArg, bytes| Self::Load { offset: at.offset as i64, bytes };
        match operator {
            O::I32Const { value } => Self::Const((*value).into()),
            O::I64Const { value } => Self::Const(*value),
            O::I32Load8U { memarg } | O::I64Load8U { memarg } => load(memarg, 1),
            O::I32Load16U { memarg } | O::I64Load16U { memarg } => load(memarg, 2),
            O::I32Load { memarg } | O::I64Load32U { memarg } => load(memarg, 4),
            O::I64Load { memarg } => load(memarg, 8),
            O::I32Add | O::I64Add => Self::Add,
            O::I32Eq
            | O::I32Ne
            | O::I32Xor
            | O::I64Eq
            | O::I64Ne
            | O::I64Xor
            | O::I32LtS
            | O::I32LtU
            | O::I32GtS
            | O::I32GtU
            | O::I32LeS
            | O::I32LeU
            | O::I32GeS
            | O::I32GeU
            | O::I64LtS
            | O::I64LtU
            | O::I64GtS
            | O::I64GtU
            | O::I64LeS
            | O::I64LeU
            | O::I64GeS
            | O::I64GeU => Self::Compare,
            _ => Self::Other,
        }
    }
}

/// The first memory, by address.
#[derive(Default)]
struct Data<'a>(BTreeMap<i64, &'a [u8]>);

impl Data<'_> {
    fn get(&self, address: i64, length: i64) -> Option<&[u8]> {
        let (start, segment) = self.0.range(..=address).next_back()?;
        let rest = segment.get(usize::try_from(address.checked_sub(*start)?).ok()?..)?;
        rest.get(..usize::try_from(length).ok()?)
    }

    /// What an address and a length at this place point to.
    fn slice_at(&self, address: i64) -> Option<&[u8]> {
        let both = i64::from_le_bytes(self.get(address, 8)?.try_into().ok()?);
        self.get(both & 0xffff_ffff, both >> 32)
    }
}

#[derive(Default)]
struct Found {
    texts: BTreeSet<Bytes>,
    numbers: BTreeSet<i128>,
}

impl Found {
    fn add_operands(&mut self, code: &[Op], data: &Data<'_>) {
        for at in 0..code.len() {
            let Op::Const(value) = code[at] else { continue };
            match code[at + 1..] {
                [Op::Compare, ..] => self.numbers.extend([i128::from(value)]),
                // The test for a range.
                [Op::Add, Op::Const(width), Op::Compare, ..] => {
                    self.numbers.extend([0, width].map(|it| i128::from(it) - i128::from(value)));
                }
                [Op::Add, ..] if value < 0 => self.numbers.extend([-i128::from(value)]),
                [Op::Const(length), ..] | [Op::Other, Op::Const(length), ..] => {
                    self.add_text(data.get(value, length).unwrap_or_default());
                }
                _ => {}
            }
            self.add_table(value, data);
        }
        for op in code {
            if let Op::Load { offset, .. } = op {
                self.add_table(*offset, data);
            }
        }
    }

    /// A loop may count from either end.
    fn add_table(&mut self, address: i64, data: &Data<'_>) {
        if address % 4 == 0 && data.get(address, 0).is_some() {
            let slices =
                (-TABLE_WORDS / 4..TABLE_WORDS).filter_map(|it| data.slice_at(address + 4 * it));
            slices.for_each(|text| self.add_text(text));
        }
    }

    /// A short text is compared as a few numbers, which can overlap.
    fn add_inlined_texts(&mut self, code: &[Op]) {
        let mut text = Vec::new();
        for at in 0..code.len() {
            let [Op::Load { offset, bytes }, Op::Const(value), Op::Compare, ..] = code[at..] else {
                continue;
            };
            let offset = match code[..at] {
                [.., Op::Const(more), Op::Add] => offset.saturating_add(more),
                _ => offset,
            };
            let piece = &value.to_le_bytes()[..bytes];
            let is_text = !piece.iter().any(u8::is_ascii_control);
            let start = usize::try_from(offset).ok().filter(|it| (1..=text.len()).contains(it));
            match start.filter(|it| is_text && piece.starts_with(&text[*it..])) {
                Some(start) => text.truncate(start),
                None => self.add_text(&std::mem::take(&mut text)),
            }
            if is_text {
                text.extend_from_slice(piece);
            }
        }
        self.add_text(&text);
    }

    /// Leaves out sentences and the paths of sources.
    fn add_text(&mut self, bytes: &[u8]) {
        if (1..=TEXT_BYTES_MAX).contains(&bytes.len())
            && let Ok(text) = str::from_utf8(bytes)
            && text.matches(' ').count() < 3
            && !text.contains(char::is_control)
            && !text.ends_with(".rs")
        {
            self.texts.insert(Bytes::copy_from_slice(bytes));
        }
    }
}

impl From<Found> for Constants {
    fn from(Found { texts, numbers }: Found) -> Self {
        Self { texts: Vec::from_iter(texts), numbers: Vec::from_iter(numbers) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_compile_a_comparison_gives_its_constant() {
        let wasm = wat::parse_str(
            r#"(module (memory 1) (data (i32.const 4096) "yearlyCHF\00\00\00\06\10\00\00\03\00\00\00")
            (func $library (param i32 i32) (drop (i32.eq (local.get 0) (i32.const 77))))
            (func $balsa_call (param i32)
              (call $library (i32.const 4096) (i32.const 6))
              (drop (i32.xor (i32.load (local.get 0)) (i32.const 0x6d657270)))
              (drop (i32.xor (i32.load (i32.add (local.get 0) (i32.const 3))) (i32.const 0x6d75696d)))
              (drop (i32.lt_u (i32.add (local.get 0) (i32.const -500)) (i32.const 20)))))"#,
        );
        let found = of(&wasm.unwrap(), "club").unwrap();
        assert_eq!(found[0].texts, ["CHF", "premium", "yearly"]);
        assert_eq!(found[0].numbers[..3], [20, 500, 520]);
        assert_eq!(found[1].numbers, [77]);
    }
}
