//! Draws a message: a new one, or a variation of one that has succeeded.

use bytes::Bytes;
use prost_reflect::Cardinality;
use prost_types::field_descriptor_proto::Type as Wire;

use super::schema::{Field, Form, Schema, TypeId};
use super::topics::Topics;
use super::tree::{Tree, Value};
use super::{Constants, DURATIONS_MS, Memory, Odds, Values};
use crate::dice::Dice;

/// From this depth on, and after this many values, a message gets only what it must have.
const DEPTH_MAX: usize = 5;
const VALUES_MAX: usize = 2500;

/// How one run draws values. Chances are in percent.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Taste {
    /// How many different names and small numbers there are.
    pub(super) variety: usize,
    /// The chance of a value that the run has seen.
    pub(super) reuse: usize,
    /// Of leaving out a field.
    pub(super) omit: usize,
    /// Of an extreme value.
    pub(super) odd: usize,
    /// Of a round number instead of a small one.
    pub(super) round: usize,
    pub(super) negative: usize,
    /// Of a name that an error has called missing.
    pub(super) missing: usize,
    /// The weight of the module's constants, where new and seen values have about 100.
    pub(crate) constant: usize,
}

impl Taste {
    pub(crate) fn draw(dice: &mut Dice) -> Self {
        Self {
            variety: dice.among([1, 2, 3, 3, 4, 6, 30]),
            reuse: dice.among([40, 70, 90]),
            omit: dice.among([5, 15, 30]),
            odd: dice.among([0, 0, 2, 5, 25]),
            round: dice.among([5, 25, 60]),
            negative: dice.among([10, 40, 60]),
            missing: dice.among([0, 0, 10]),
            // Calls with constants seldom meet, so most runs do without.
            constant: if dice.percent(10) { 150 } else { 0 },
        }
    }

    /// For calls that are to create what other calls have missed.
    pub(crate) fn providing(self) -> Self {
        Self { missing: 75, reuse: 40, round: 60, constant: 0, ..self }
    }
}

/// The drawing of one message.
#[derive(Debug)]
pub(crate) struct Draw<'a> {
    pub(crate) dice: &'a mut Dice,
    schema: &'a Schema,
    pub(super) memory: &'a Memory,
    pub(super) constants: &'a [Constants],
    odds: &'a mut Odds,
    /// Whether it follows the odds. Bugs also hide behind calls that should be refused.
    is_guided: bool,
    root: TypeId,
    pub(super) taste: Taste,
    pub(super) now_ms: u64,
    /// Its fields prefer these values, so that a name comes with its own token.
    scene: &'a [(Topics, Value)],
    /// The chance that a value of the model stays.
    keep: usize,
    left: usize,
}

impl<'a> Draw<'a> {
    pub(crate) fn new(
        dice: &'a mut Dice,
        values: &'a mut Values,
        taste: Taste,
        now_ms: u64,
    ) -> Self {
        let Values { schema, memory, odds, constants } = values;
        let (keep, is_guided) = (dice.among([30, 60, 90]), dice.percent(70));
        let (root, scene, left) = (0, &[], VALUES_MAX);
        Self {
            dice,
            schema,
            memory,
            constants,
            odds,
            is_guided,
            root,
            taste,
            now_ms,
            scene,
            keep,
            left,
        }
    }

    /// An encoded message, which resembles `model` if there is one.
    pub(crate) fn message(&mut self, id: TypeId, model: Option<&Bytes>) -> Bytes {
        self.root = id;
        self.scene = self.memory.scene(self.dice, self.schema.types[id].mask);
        let model = model.map(|model| self.schema.decode(id, model, usize::MAX));
        self.encoded(id, model.as_ref(), 0)
    }

    pub(crate) fn prefer_constants(&mut self) {
        self.taste.constant = 300;
    }

    pub(super) fn is_odd(&mut self) -> bool {
        self.dice.percent(self.taste.odd)
    }

    /// Answers the first or the second question about a field of this kind of message.
    fn choose<const N: usize>(&mut self, field: &Field, nth: usize, weights: [usize; N]) -> usize {
        let question = self.root * 257 + field.serial * 2 + nth;
        self.odds.choose(self.dice, question, weights, self.is_guided)
    }

    fn encoded(&mut self, id: TypeId, model: Option<&Tree>, depth: usize) -> Bytes {
        let (tree, mut out) = (self.tree(id, model, depth), Vec::with_capacity(64));
        self.schema.encode(id, &tree, &mut out);
        out.into()
    }

    fn tree(&mut self, id: TypeId, model: Option<&Tree>, depth: usize) -> Tree {
        let time = |ms: i128| {
            vec![(0, Value::Number(ms / 1000)), (1, Value::Number(ms % 1000 * 1_000_000))]
        };
        let text = |text: String| Value::Text(text.into());
        match (&self.schema.types[id].form, model) {
            (Form::Plain | Form::MapEntry | Form::Value, _) => self.fields(id, model, depth),
            (_, Some(model)) if self.dice.percent(self.keep) => model.clone(),
            // The first and the last that are valid.
            (Form::Timestamp, _) if self.is_odd() => {
                time(self.dice.among([-62_135_596_800_000, 0, 253_402_300_799_999]))
            }
            (Form::Duration, _) if self.is_odd() => {
                time(self.dice.among([-1000, 0, 315_576_000_000_000]))
            }
            (Form::Timestamp, _) => {
                let ms = i128::from(self.dice.among(DURATIONS_MS));
                time((i128::from(self.now_ms) + self.dice.among([ms, ms, ms, 0, -ms])).max(0))
            }
            (Form::Duration, _) => time(self.dice.among(DURATIONS_MS).into()),
            (Form::FieldMask(paths), _) => (0..self.dice.among([1, 1, 2, 3]))
                .filter_map(|_| Some((0, text(self.dice.pick(paths)?.clone()))))
                .collect(),
            (Form::Any(payloads), _) => self.dice.pick(payloads).map_or_else(Vec::new, |id| {
                let name = self.schema.types[*id].descriptor.full_name();
                let url = text(format!("type.googleapis.com/{name}"));
                vec![(0, url), (1, Value::Text(self.encoded(*id, None, depth + 1)))]
            }),
        }
    }

    fn fields(&mut self, id: TypeId, model: Option<&Tree>, depth: usize) -> Tree {
        let of = &self.schema.types[id];
        let is_full = self.left == 0 || (depth >= DEPTH_MAX && model.is_none());
        let chosen: Vec<_> = of.oneofs.iter().map(|it| self.member(it, model)).collect();
        let mut tree = Tree::with_capacity(of.fields.len());
        for (at, field) in of.fields.iter().enumerate() {
            if field.oneof.is_some_and(|oneof| chosen[oneof] != Some(at)) {
                continue;
            }
            let mut old = model.into_iter().flatten().filter(|it| it.0 == at).map(|it| &it.1);
            let is_list = field.cardinality == Cardinality::Repeated;
            let is_needed = of.form != Form::Plain || field.cardinality == Cardinality::Required;
            let count = if is_needed {
                // Required fields can form a cycle.
                usize::from(depth < 3 * DEPTH_MAX)
            } else if is_full {
                0
            } else if field.oneof.is_some() {
                usize::from(!self.is_odd())
            } else if model.is_some() && self.dice.percent(self.keep.max(70)) {
                old.clone().count()
            } else {
                self.count(field, depth)
            };
            let start = tree.len();
            for _ in 0..count.min(self.left.max(1)) {
                let mut value = self.value(field, old.next(), depth);
                // The items of a list must often differ, and the keys of a map always.
                for _ in 0..2 {
                    if count < 10 && tree[start..].iter().any(|it| key(&it.1) == key(&value)) {
                        value = self.value(field, None, depth);
                    }
                }
                if of.form == Form::Value && field.wire == Wire::Double {
                    // JSON has only finite numbers.
                    value = Value::Number(self.dice.among([0.0f64, 1.0, -2.5]).to_bits().into());
                }
                tree.push((at, value));
            }
            if let Some(item) = field.message.filter(|_| is_list && count > 1) {
                let items = self.arrange(item, tree.split_off(start));
                tree.extend(items);
            }
        }
        tree
    }

    /// The field of a oneof that is set.
    fn member(&mut self, members: &[usize], model: Option<&Tree>) -> Option<usize> {
        let old = model.into_iter().flatten().map(|it| it.0).find(|at| members.contains(at));
        old.filter(|_| self.dice.percent(self.keep)).or_else(|| self.dice.pick(members).copied())
    }

    fn count(&mut self, field: &Field, depth: usize) -> usize {
        let is_optional = field.has_presence && field.message.is_none();
        let omit = match is_optional || field.wire == Wire::Bool {
            true => 30,
            // The items of a list must all be valid.
            false => self.taste.omit / (1 + 2 * depth),
        };
        let omit = (omit + field.message.map_or(0, |_| 15 * depth)).min(95);
        let some = 100 - omit;
        if field.cardinality != Cardinality::Repeated {
            self.choose(field, 0, [omit, some])
        } else if depth == 0 && self.is_odd() && self.dice.percent(10) {
            self.dice.among([10, 10, 30, 100, 101, 1000])
        } else {
            self.choose(field, 0, [8 * omit, 3 * some, 3 * some, some, some])
        }
    }

    /// Orders a map. In a list, it may let signed numbers add up to 0, which chance hardly does.
    fn arrange(&mut self, id: TypeId, mut items: Tree) -> Tree {
        let of = &self.schema.types[id];
        if of.form == Form::MapEntry {
            items.sort_by(|a, b| key(&a.1).cmp(key(&b.1)));
            items.dedup_by(|a, b| key(&a.1) == key(&b.1));
        }
        for (at, field) in of.fields.iter().enumerate().filter(|_| of.form == Form::Plain) {
            if field.range().is_none_or(|(least, _)| least == 0) || self.dice.percent(30) {
                continue;
            }
            let mut numbers = items.iter_mut().filter_map(|(_, item)| match item {
                Value::Message(fields) => match fields.iter_mut().find(|it| it.0 == at)? {
                    (_, Value::Number(number)) => Some(number),
                    _ => None,
                },
                _ => None,
            });
            let (first, rest) = (numbers.next(), numbers.map(|it| *it).sum::<i128>());
            if let Some(first) = first.filter(|_| fits(field, &Value::Number(-rest))) {
                *first = -rest;
            }
        }
        items
    }

    fn value(&mut self, field: &Field, old: Option<&Value>, depth: usize) -> Value {
        self.left = self.left.saturating_sub(1);
        match (field.message, old) {
            (Some(id), Some(Value::Message(old))) => {
                Value::Message(self.tree(id, Some(old), depth + 1))
            }
            (Some(id), _) => Value::Message(self.tree(id, None, depth + 1)),
            (None, _) => {
                let value = self.known(field, old).unwrap_or_else(|| self.new_scalar(field));
                // A long text counts as many values, which keeps a message small.
                if let Value::Text(text) = &value {
                    self.left = self.left.saturating_sub(text.len() / 64);
                }
                value
            }
        }
    }

    /// The model's value, one that the run has seen, one next to that, or a constant. `None`: a
    /// new one is due.
    fn known(&mut self, field: &Field, old: Option<&Value>) -> Option<Value> {
        let (topics, reuse) = (&field.topics, self.taste.reuse);
        let mut near = self.scene.iter().filter(|it| it.0.meets(topics)).map(|it| &it.1);
        let near = near.nth(self.dice.below(near.clone().count()));
        let related = self.memory.about(self.dice, topics);
        let weights = [
            100 - reuse,
            old.map_or(0, |_| 100 * self.keep / (100 - self.keep)),
            near.map_or(0, |_| reuse * 3 / 4),
            related.map_or(0, |_| reuse / 4),
            reuse / 10,
            self.constants.first().map_or(0, |_| self.taste.constant),
        ];
        let found = match self.choose(field, 1, weights) {
            0 => None,
            1 => return old.cloned(),
            2 => near,
            3 => related,
            4 => self.memory.any(self.dice, topics.class),
            _ => return self.constant(topics.class).filter(|it| fits(field, it)),
        };
        let value = match found? {
            Value::Number(it) if self.dice.percent(10) => {
                Value::Number(self.dice.among([it - 1, it + 1, -it]))
            }
            other => other.clone(),
        };
        fits(field, &value).then_some(value)
    }
}

/// What tells an item of a list from the others.
fn key(value: &Value) -> &Value {
    match value {
        Value::Message(fields) => fields.first().map_or(value, |first| &first.1),
        _ => value,
    }
}

fn fits(field: &Field, value: &Value) -> bool {
    match (value, field.wire) {
        (Value::Number(it), _) => field.range().is_some_and(|(min, max)| (min..=max).contains(it)),
        (Value::Text(text), Wire::String) => str::from_utf8(text).is_ok(),
        (Value::Text(_), Wire::Bytes) => true,
        _ => false,
    }
}
