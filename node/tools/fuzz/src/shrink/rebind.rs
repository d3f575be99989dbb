//! Lets steps follow the ids and tokens that they have taken from earlier replies.
//!
//! If a step used to reply with the token 7 and now replies with 3, later steps say 3 for 7.

use std::collections::BTreeMap;

use balsa_host::script::Step;
use balsa_host::{Error, Host};

use super::trace::{Leaf, Traced};

/// A value of this length is not equal to another by chance.
const UNIQUE_LENGTH: usize = 8;

/// Which values follow. The 7 of a later step may be that token, or an amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Rebind {
    ByValue,
    /// Short values only if one field's name has the other's, as `orderIds` has `id`.
    ByName,
    Nothing,
}

#[derive(Debug)]
pub(super) struct Bindings {
    rebind: Rebind,
    /// What each old text has become; the latest is last.
    values: BTreeMap<String, Vec<Leaf>>,
    streams: BTreeMap<u64, u64>,
    were_used: bool,
}

impl Bindings {
    pub(super) fn new(rebind: Rebind) -> Self {
        Self { rebind, values: BTreeMap::new(), streams: BTreeMap::new(), were_used: false }
    }

    /// Whether any step was changed.
    pub(super) fn were_used(&self) -> bool {
        self.were_used
    }

    /// Compares two runs of a step.
    pub(super) fn learn(&mut self, old: &Traced, new: &Traced) {
        self.streams.extend(old.stream.zip(new.stream));
        let mut by_name = BTreeMap::<&str, Vec<&Leaf>>::new();
        new.shown.iter().rev().for_each(|leaf| by_name.entry(&leaf.name).or_default().push(leaf));
        for was in old.shown.iter() {
            let Some(left) = by_name.get_mut(&*was.name) else { continue };
            // The last item of a list that has become shorter stands for the missing ones.
            let now = if left.len() > 1 { left.pop() } else { left.last().copied() };
            if let Some(now) = now.filter(|now| now.text != was.text) {
                self.values.entry(was.text.clone()).or_default().push(now.clone());
            }
        }
    }

    /// The step for the present run; `None` for an answer whose effect is gone.
    pub(super) fn apply(&mut self, old: &Traced, host: &Host) -> Result<Option<Step>, Error> {
        if self.rebind == Rebind::Nothing {
            return Ok(Some(old.step.clone()));
        }
        let changed = (!self.values.is_empty()).then(|| old.with_leaves(|leaf| self.now(leaf)));
        let mut step = changed.flatten().unwrap_or_else(|| old.step.clone());
        match (&mut step, &old.answered) {
            (Step::Poll(stream) | Step::Close(stream), _) => {
                *stream = *self.streams.get(stream).unwrap_or(stream);
            }
            (Step::Answer { target, skip, .. }, Some(key)) => {
                let key = self.values.get(key).and_then(|it| it.last()).map_or(key, |it| &it.text);
                let mut waiting = host.effects()?.into_iter().filter(|it| it.target == *target);
                let Some(position) = waiting.position(|it| it.key == *key) else {
                    self.were_used = true;
                    return Ok(None);
                };
                *skip = position;
            }
            _ => {}
        }
        self.were_used |= step != old.step;
        Ok(Some(step))
    }

    fn now(&self, was: &Leaf) -> Option<String> {
        let known = self.values.get(&was.text)?;
        let named = known.iter().rfind(|it| {
            let [one, other] = [&it.name, &was.name].map(|name| name.to_lowercase());
            one.contains(&other) || other.contains(&one)
        });
        let takes_any = self.rebind == Rebind::ByValue || was.text.len() >= UNIQUE_LENGTH;
        Some(named.or(known.last().filter(|_| takes_any))?.text.clone())
    }
}
