//! Random functions in which lengths pass through locals, blocks and loops.
//!
//! Only the last check of fuel in a call can be seen. So a function has many ways out, each right
//! after a bulk instruction, and the length of the input chooses one.

use super::module;

const ITEMS: &str = "(global $fixed i32 (i32.const 2)) (global $turns (mut i32) (i32.const 3))
    (global $sum i32 (i32.add (i32.const 1) (i32.const 1)))
    (elem (i32.const 0) $leaf) (elem $passive func $leaf)";
/// True twice in a call, so that all loops end.
const TURN: &str = "(global.set $turns (i32.sub (global.get $turns) (i32.const 1)))
    (i32.gt_s (global.get $turns) (i32.const 0))";

/// A module, and the number of inputs that it tells apart.
pub(super) fn generate(seed: u64) -> (Vec<u8>, usize) {
    let random = blake3::Hasher::new().update(&seed.to_le_bytes()).finalize_xof();
    let mut program = Program { random, inputs: 1, labels: Vec::new() };
    let table = program.one_of(&["(table 4 4 funcref)", "(table 4 9 funcref)"]);
    let code = [program.statements(), program.statements(), program.exit(), program.exit()];
    let body =
        format!("(local $a i32) (local $b i32) (local i64) (local $c i32) {}", code.concat());
    (module(&format!("(memory 1 3) {table} {ITEMS}"), &body), program.inputs)
}

struct Program {
    random: blake3::OutputReader,
    inputs: usize,
    /// Of each open block, innermost first: whether it is a loop, and whether a branch has a value.
    labels: Vec<(bool, bool)>,
}

impl Program {
    fn below(&mut self, end: usize) -> usize {
        let mut byte = [0];
        self.random.fill(&mut byte);
        usize::from(byte[0]) % end
    }

    fn one_of(&mut self, choices: &[&'static str]) -> &'static str {
        choices[self.below(choices.len())]
    }

    fn local(&mut self) -> &'static str {
        self.one_of(&["$a", "$b", "$c"])
    }

    fn value(&mut self) -> String {
        if self.below(5) > 0 {
            return format!("(local.get {})", self.local());
        }
        let others = [
            "(i32.const 1)",
            "(local.tee $a (i32.const 1))",
            "(global.get $fixed)",
            "(global.get $sum)",
            "(table.size)",
            "(ref.is_null (ref.func $leaf))",
            "(ref.is_null (ref.null func))",
            "(select (local.get $a) (local.get $a) (i32.const 1))",
            "(i32.wrap_i64 (i64.const 1))",
        ];
        self.one_of(&others).into()
    }

    /// True for one input.
    fn rarely(&mut self) -> String {
        self.inputs += 1;
        format!("(i32.eq (local.get $len) (i32.const {}))", self.inputs - 1)
    }

    fn exit(&mut self) -> String {
        let (when, length) = (self.rarely(), self.value());
        let end = self.one_of(&[
            "(return (i32.const 5))",
            "unreachable",
            "(drop (i32.load (i32.const -1)))",
            "(local.set $a (i32.load offset=200000 (i32.const 0)))",
        ]);
        format!("(if {when} (then (memory.fill (i32.const 0) (i32.const 0) {length}) {end}))")
    }

    fn branch(&mut self) -> String {
        let depth = self.below(self.labels.len());
        let (is_loop, has_value) = self.labels[depth];
        let when = if is_loop { TURN.into() } else { self.rarely() };
        let (value, drop) = if has_value { (self.value(), "drop") } else { (String::new(), "") };
        let (ty, outer) = (if has_value { "(result i32)" } else { "" }, depth + 1);
        match self.below(3) {
            0 => format!("{value} {when} (br_if {depth}) {drop} "),
            1 => format!(
                "{when} (if (then {value} (br {outer}) (loop (local.set $b (i32.const 1)))))"
            ),
            _ => format!("(block {ty} {value} {when} (br_table 0 {outer} {outer})) {drop} "),
        }
    }

    fn block(&mut self) -> String {
        let (kind, has_value) = (self.below(5), self.below(3) == 0);
        self.labels.insert(0, (kind < 2, has_value));
        let ty = if has_value { "(param i32) (result i32)" } else { "" };
        let when = self.one_of(&["(local.get $len)", "(i32.and (local.get $len) (i32.const 1))"]);
        let first = self.arm(has_value);
        let code = match kind {
            0 | 1 => format!("(loop {ty} {first})"),
            2 => format!("(block {ty} {first})"),
            3 => format!("(if {ty} {when} (then {first}))"),
            _ => format!("(if {ty} {when} (then {first}) (else {}))", self.arm(has_value)),
        };
        self.labels.remove(0);
        if has_value {
            format!("{} {code} (local.set {})", self.value(), self.local())
        } else {
            code
        }
    }

    fn arm(&mut self, has_value: bool) -> String {
        let mut code = self.statements();
        if has_value && self.below(2) == 0 {
            code = format!("(local.set {}) {code} {}", self.local(), self.value());
        }
        if !self.labels[0].0 && self.below(4) == 0 { code + "(br 0)" } else { code }
    }

    fn statements(&mut self) -> String {
        (0..2 + self.below(3)).map(|_| self.statement()).collect()
    }

    fn statement(&mut self) -> String {
        let others = [
            "(call $leaf)",
            "(call_indirect (i32.const 0))",
            "(table.copy (i32.const 1) (i32.const 0) (i32.const 1))",
            "(table.fill (i32.const 1) (ref.null func) (i32.const 1))",
            "(table.init $passive (i32.const 1) (i32.const 0) (i32.const 1))",
            "(drop (table.grow (table.get (i32.const 0)) (i32.const 1)))",
            "(memory.copy (i32.const 0) (i32.const 1) (local.get $len))",
            "(drop (local.get $a))",
            "(nop)",
        ];
        match self.below(10) {
            kind if kind < 3 && self.labels.len() < 3 => self.block(),
            2..5 if !self.labels.is_empty() => self.branch(),
            kind if (4..7).contains(&kind) => {
                format!("(local.set {} {})", self.local(), self.value())
            }
            7 => self.one_of(&others).into(),
            _ => self.exit(),
        }
    }
}
