//! Follows a function: which instructions can be reached, and which operands count as constants.
//!
//! Fuel is checked before a bulk instruction unless its length is a small constant.

use std::collections::BTreeSet;

use wasmparser::{BlockType, FunctionBody, ModuleArity, Operator, Result, WasmModuleResources};

use super::rewrite::Validator;
use super::variables::{Block, UNKNOWN, Value, Variables};

pub(super) struct Constants<'a> {
    /// The value of each global that is a constant.
    globals: &'a [Option<u32>],
    variables: Variables,
    /// `None` in code that cannot be reached.
    block: Option<Block>,
    operands: Vec<Value>,
    /// `None` for those that cannot be reached.
    labels: Vec<Option<Label>>,
}

/// A block, with the operands that leave or enter it.
type Edge = (Block, Vec<Value>);

#[derive(Default)]
struct Label {
    /// Operands below its own.
    height: usize,
    /// Operands that a branch takes along.
    arity: usize,
    branches: Vec<Edge>,
    /// Of a loop.
    head: Option<Edge>,
    /// Of an `if`, until its `else`.
    otherwise: Option<Edge>,
}

impl<'a> Constants<'a> {
    pub(super) fn new(
        globals: &'a [Option<u32>],
        params: u32,
        body: &FunctionBody<'_>,
    ) -> Result<Self> {
        let mut variables = Variables::new();
        let block = Some(variables.block(Vec::new()));
        (0..params).for_each(|_| variables.declare(UNKNOWN));
        for locals in body.get_locals_reader()? {
            // Locals that are declared together have the same zero.
            let zero = variables.constant(0);
            (0..locals?.0).for_each(|_| variables.declare(zero));
        }
        let labels = vec![Some(Label::default())];
        Ok(Self { globals, variables, block, operands: Vec::new(), labels })
    }

    pub(super) fn is_reachable(&self) -> bool {
        self.block.is_some()
    }

    /// The last instruction always traps.
    pub(super) fn stop(&mut self) {
        self.block = None;
    }

    /// The last operand, if it is a constant.
    pub(super) fn last(&self) -> Option<u32> {
        self.variables.number(*self.operands.last()?)
    }

    /// Takes an instruction that `validator` has not seen yet.
    pub(super) fn instruction(
        &mut self,
        operator: &Operator<'_>,
        validator: &mut Validator,
    ) -> Result<()> {
        use Operator as Op;
        match (operator, self.block) {
            (Op::Block { blockty } | Op::Loop { blockty } | Op::If { blockty }, block) => {
                let label = block.map(|block| self.begin(operator, *blockty, block, validator));
                self.labels.push(label);
            }
            (Op::Else, _) => {
                self.branch(0);
                self.otherwise();
            }
            (Op::End, _) => self.end(),
            (_, None) => {}
            (Op::Return | Op::Unreachable, _) => self.stop(),
            (Op::Br { relative_depth }, _) => {
                self.branch(*relative_depth);
                self.stop();
            }
            (Op::BrIf { relative_depth }, Some(block)) => {
                self.operands.pop();
                self.branch(*relative_depth);
                self.go_on_from(block);
            }
            (Op::BrTable { targets }, _) => {
                self.operands.pop();
                let depths = targets.targets().chain([Ok(targets.default())]);
                for depth in depths.collect::<Result<BTreeSet<_>>>()? {
                    self.branch(depth);
                }
                self.stop();
            }
            (_, Some(block)) => self.compute(operator, block, validator),
        }
        Ok(())
    }

    fn compute(&mut self, operator: &Operator<'_>, block: Block, validator: &mut Validator) {
        let last = self.operands.last().copied().unwrap_or(UNKNOWN);
        let result = match *operator {
            Operator::LocalGet { local_index } => self.variables.read(local_index as usize, block),
            Operator::LocalSet { local_index } | Operator::LocalTee { local_index } => {
                self.variables.write(local_index as usize, block, last);
                last
            }
            // It counts as a loop.
            Operator::TableCopy { .. } => {
                let (head, body) = self.variables.begin_loop();
                self.variables.end_loop(head, vec![block, body]);
                self.go_on_from(body);
                UNKNOWN
            }
            _ => self.number(operator, validator).map_or(UNKNOWN, |it| self.variables.constant(it)),
        };
        let (taken, given) = operator.operator_arity(&validator.visitor(0)).expect("it is valid");
        let height = self.operands.len() - taken as usize;
        self.operands.truncate(height);
        self.operands.resize(height + given as usize, result);
    }

    /// The constant that an instruction makes.
    fn number(&self, operator: &Operator<'_>, validator: &Validator) -> Option<u32> {
        match *operator {
            Operator::I32Const { value } => Some(value.cast_unsigned()),
            Operator::GlobalGet { global_index } => *self.globals.get(global_index as usize)?,
            Operator::TableSize { table } => {
                let table = validator.resources().table_at(table)?;
                (table.maximum == Some(table.initial)).then_some(table.initial as u32)
            }
            Operator::RefIsNull => {
                (!validator.get_operand_type(0)??.as_reference_type()?.is_nullable()).then_some(0)
            }
            _ => None,
        }
    }

    fn go_on_from(&mut self, block: Block) {
        self.block = Some(self.variables.block(vec![block]));
    }

    fn begin(
        &mut self,
        operator: &Operator<'_>,
        ty: BlockType,
        block: Block,
        validator: &mut Validator,
    ) -> Label {
        let (params, results) = validator.visitor(0).block_type_arity(ty).expect("it is valid");
        if matches!(operator, Operator::If { .. }) {
            self.operands.pop();
        }
        let height = self.operands.len() - params as usize;
        let entry = (block, self.operands[height..].to_vec());
        let label = Label { height, arity: results as usize, ..Label::default() };
        match operator {
            Operator::If { .. } => {
                self.go_on_from(block);
                Label { otherwise: Some(entry), ..label }
            }
            Operator::Loop { .. } => {
                let (head, body) = self.variables.begin_loop();
                self.block = Some(body);
                self.operands[height..].fill_with(|| self.variables.open());
                let head = Some((head, self.operands[height..].to_vec()));
                Label { arity: params as usize, branches: vec![entry], head, ..label }
            }
            _ => label,
        }
    }

    fn branch(&mut self, depth: u32) {
        let at = self.labels.len() - 1 - depth as usize;
        if let (Some(block), Some(label)) = (self.block, &mut self.labels[at]) {
            let operands = &self.operands[self.operands.len() - label.arity..];
            label.branches.push((block, operands.to_vec()));
        }
    }

    fn otherwise(&mut self) {
        if let Some(Some(label)) = self.labels.last_mut()
            && let Some((block, params)) = label.otherwise.take()
        {
            self.operands.truncate(label.height);
            self.operands.extend(params);
            self.go_on_from(block);
        }
    }

    fn end(&mut self) {
        if matches!(self.labels.last(), Some(Some(Label { head: None, .. }))) {
            self.branch(0);
        }
        let Some(label) = self.labels.pop().flatten() else { return };
        let edges = label.otherwise.into_iter().chain(label.branches);
        let (blocks, operands): (Vec<_>, Vec<_>) = edges.unzip();
        let brought = |at: usize| operands.iter().map(move |operands| operands[at]);
        if let Some((head, params)) = label.head {
            for (at, open) in params.into_iter().enumerate() {
                self.variables.join(open, brought(at));
            }
            self.variables.end_loop(head, blocks);
            return;
        }
        self.block = (!blocks.is_empty()).then(|| self.variables.block(blocks));
        self.operands.truncate(label.height);
        for at in 0..label.arity {
            let open = self.variables.open();
            self.operands.push(self.variables.join(open, brought(at)));
        }
    }
}
