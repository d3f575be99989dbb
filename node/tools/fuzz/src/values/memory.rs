//! The values that a run has seen, for its later requests.

use std::ops::Range;

use bytes::Bytes;

use super::schema::{Schema, TypeId};
use super::topics::{Class, TOPICS, Topics};
use super::tree::{Tree, Value};
use crate::dice::Dice;

/// Values that are read of one message.
pub(super) const VALUES_MAX: usize = 48;
const MISSING_MAX: usize = 16;
const MISSING_BYTES_MAX: usize = 64;

#[derive(Debug)]
pub(crate) struct Memory {
    seen: Vec<(Topics, Value)>,
    /// Positions in `seen`, for each topic and each class.
    by_topic: Vec<Vec<usize>>,
    by_class: [Vec<usize>; 3],
    /// Values that belong together, such as a request and its reply, with their topics.
    scenes: Vec<(Range<usize>, u128)>,
    /// What errors have called missing, in any run.
    pub(super) missing: Vec<Bytes>,
    effect_key: Topics,
}

impl Memory {
    pub(crate) fn new() -> Self {
        Self {
            seen: Vec::new(),
            by_topic: vec![Vec::new(); TOPICS],
            by_class: Default::default(),
            scenes: Vec::new(),
            missing: Vec::new(),
            effect_key: Topics::of("", "key_id", true),
        }
    }

    /// Begins a run.
    pub(crate) fn clear(&mut self) {
        for (topics, _) in self.seen.drain(..) {
            topics.names.iter().for_each(|name| self.by_topic[usize::from(*name)].clear());
        }
        self.by_class.iter_mut().for_each(Vec::clear);
        self.scenes.clear();
    }

    /// The values that are noted from now on belong together.
    pub(crate) fn begin_scene(&mut self) {
        self.scenes.pop_if(|(range, _)| range.start == range.end);
        self.scenes.push((self.seen.len()..self.seen.len(), 0));
    }

    pub(super) fn note_tree(&mut self, schema: &Schema, id: TypeId, tree: Tree) -> u64 {
        let mut shape = 0;
        for (at, value) in tree {
            let (field, bit) = (&schema.types[id].fields[at], (id * 11 + at) as u32);
            shape |= 1u64.rotate_left(bit);
            match (value, field.message) {
                (Value::Message(tree), Some(id)) => shape |= self.note_tree(schema, id, tree),
                (Value::Number(variant), _) if !field.variants.is_empty() => {
                    shape |= (1u64 << 32).rotate_left(bit).rotate_left(variant as u32);
                }
                // The greatest number usually means "no limit".
                (Value::Number(it), _) if field.range().is_none_or(|(_, most)| it == most) => {}
                (value, _) => self.add(field.topics, value),
            }
        }
        shape
    }

    /// Other services often use it as an id.
    pub(crate) fn note_effect_key(&mut self, key: &str) {
        self.add(self.effect_key, Value::Text(Bytes::copy_from_slice(key.as_bytes())));
    }

    /// Notes a word of a NOT_FOUND that looks like a name, so that some call may create it.
    pub(crate) fn note_missing(&mut self, dice: &mut Dice, message: &str) {
        let is_quote = |it| "`'\"".contains(it);
        let is_name = |word: &&str| word.contains(|it| is_quote(it) || "/-_@".contains(it));
        let mut words = message.split(' ').map(|it| it.trim_end_matches([',', '.', ':', ';']));
        let name = words.clone().find(is_name).or(words.next_back());
        let name = name.unwrap_or_default().trim_matches(is_quote);
        let is_apt = name.len() <= MISSING_BYTES_MAX && name.starts_with(char::is_alphabetic);
        // Repeats stay, so that what is often missed is often drawn.
        if is_apt {
            dice.keep(&mut self.missing, MISSING_MAX, Bytes::copy_from_slice(name.as_bytes()));
        }
    }

    pub(super) fn add(&mut self, topics: Topics, value: Value) {
        let at = self.seen.len();
        for name in topics.names {
            let pool = &mut self.by_topic[usize::from(name)];
            if pool.last() != Some(&at) {
                pool.push(at);
            }
        }
        self.by_class[topics.class as usize].push(at);
        self.seen.push((topics, value));
        if let Some((range, mask)) = self.scenes.last_mut() {
            range.end = at + 1;
            *mask |= topics.mask();
        }
    }

    /// A scene that tends to have many of these topics.
    pub(super) fn scene(&self, dice: &mut Dice, mask: u128) -> &[(Topics, Value)] {
        let some = (0..dice.among([1, 4, 8])).filter_map(|_| dice.recent(&self.scenes));
        let best = some.max_by_key(|(_, topics)| (topics & mask).count_ones());
        best.map_or(&[], |(range, _)| &self.seen[range.clone()])
    }

    pub(super) fn about(&self, dice: &mut Dice, topics: &Topics) -> Option<&Value> {
        let mut names = topics.names;
        names.swap(0, dice.among([0, 0, 1, 2]));
        let at = names.iter().find_map(|name| dice.recent(&self.by_topic[usize::from(*name)]))?;
        Some(&self.seen[*at].1)
    }

    pub(super) fn any(&self, dice: &mut Dice, class: Class) -> Option<&Value> {
        Some(&self.seen[*dice.recent(&self.by_class[class as usize])?].1)
    }

    /// A duration or a point in time.
    pub(crate) fn time(&self, dice: &mut Dice) -> Option<u64> {
        match self.any(dice, Class::Time)? {
            Value::Number(number) => u64::try_from(*number).ok(),
            _ => None,
        }
    }
}
