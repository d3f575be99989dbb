//! Which value a variable has, while a function's control flow is still being read.
//!
//! This is the construction of SSA form on demand: a read searches backwards, and where paths meet,
//! their values must be the very same. What was once found to be unknown stays so. A better
//! analysis would find more constants, and thus change where fuel runs out.

/// A basic block.
pub(super) type Block = usize;
/// Two instructions make two values, even of the same number.
pub(super) type Value = u32;

/// Any value that is computed at run time.
pub(super) const UNKNOWN: Value = 0;
const UNSET: Value = Value::MAX;

#[derive(Clone, Copy)]
enum Origin {
    Constant(u32),
    Same(Value),
    Open,
}

enum Step {
    Search(Block),
    /// All predecessors of the block have been searched.
    Join(Block, Value),
    /// Its only predecessor has been searched.
    Inherit(Block),
}

pub(super) struct Variables {
    origins: Vec<Origin>,
    predecessors: Vec<Vec<Block>>,
    /// For the head of each loop that has not ended: what was read there, in order.
    waiting: Vec<Option<Vec<(usize, Value)>>>,
    /// By variable and block.
    values: Vec<Vec<Value>>,
}

impl Variables {
    pub(super) fn new() -> Self {
        let origins = vec![Origin::Open];
        Self { origins, predecessors: Vec::new(), waiting: Vec::new(), values: Vec::new() }
    }

    pub(super) fn block(&mut self, predecessors: Vec<Block>) -> Block {
        self.predecessors.push(predecessors);
        self.waiting.push(None);
        self.waiting.len() - 1
    }

    /// The head and the body of a loop. The body begins where the two paths of its check meet.
    pub(super) fn begin_loop(&mut self) -> (Block, Block) {
        let head = self.block(Vec::new());
        self.waiting[head] = Some(Vec::new());
        (head, self.block(vec![head, head]))
    }

    pub(super) fn end_loop(&mut self, head: Block, predecessors: Vec<Block>) {
        self.predecessors[head] = predecessors;
        for (variable, value) in self.waiting[head].take().unwrap_or_default() {
            let steps = self.searches(head, value).collect();
            self.search(variable, steps);
        }
    }

    pub(super) fn constant(&mut self, number: u32) -> Value {
        self.value(Origin::Constant(number))
    }

    /// A value that is unknown until [`Self::join`].
    pub(super) fn open(&mut self) -> Value {
        self.value(Origin::Open)
    }

    fn value(&mut self, origin: Origin) -> Value {
        self.origins.push(origin);
        (self.origins.len() - 1) as Value
    }

    /// Decides `open` by what the paths to it bring.
    pub(super) fn join(&mut self, open: Value, brought: impl Iterator<Item = Value>) -> Value {
        let others = brought.map(|value| self.resolve(value)).filter(|value| *value != open);
        let same = others.reduce(|a, b| if a == b { a } else { UNKNOWN }).unwrap_or(UNKNOWN);
        self.origins[open as usize] = Origin::Same(same);
        same
    }

    fn resolve(&self, mut value: Value) -> Value {
        while let Origin::Same(other) = self.origins[value as usize] {
            value = other;
        }
        value
    }

    pub(super) fn number(&self, value: Value) -> Option<u32> {
        match self.origins[self.resolve(value) as usize] {
            Origin::Constant(number) => Some(number),
            _ => None,
        }
    }

    /// Adds a variable, with its value in the first block.
    pub(super) fn declare(&mut self, value: Value) {
        self.values.push(vec![value]);
    }

    pub(super) fn write(&mut self, variable: usize, block: Block, value: Value) {
        let values = &mut self.values[variable];
        values.resize(values.len().max(block + 1), UNSET);
        values[block] = value;
    }

    pub(super) fn read(&mut self, variable: usize, block: Block) -> Value {
        self.search(variable, vec![Step::Search(block)])
    }

    fn searches(&self, block: Block, open: Value) -> impl Iterator<Item = Step> {
        let searches = self.predecessors[block].iter().rev().copied().map(Step::Search);
        std::iter::once(Step::Join(block, open)).chain(searches)
    }

    /// Without recursion: a function can have tens of thousands of blocks.
    fn search(&mut self, variable: usize, mut steps: Vec<Step>) -> Value {
        let mut found = Vec::new();
        while let Some(step) = steps.pop() {
            match step {
                Step::Search(block) => found.extend(self.visit(variable, block, &mut steps)),
                Step::Inherit(block) => self.write(variable, block, found[found.len() - 1]),
                Step::Join(block, open) => {
                    let first = found.len() - self.predecessors[block].len();
                    let value = self.join(open, found.drain(first..));
                    found.push(value);
                }
            }
        }
        found[0]
    }

    /// The value in `block`, unless that takes more `steps`.
    fn visit(&mut self, variable: usize, block: Block, steps: &mut Vec<Step>) -> Option<Value> {
        if let Some(value) = self.values[variable].get(block).filter(|value| **value != UNSET) {
            return Some(*value);
        }
        if let [only] = self.predecessors[block][..] {
            steps.extend([Step::Inherit(block), Step::Search(only)]);
            return None;
        }
        let open = self.open();
        self.write(variable, block, open);
        if let Some(waiting) = &mut self.waiting[block] {
            waiting.push((variable, open));
            return Some(open);
        }
        steps.extend(self.searches(block, open));
        None
    }
}
