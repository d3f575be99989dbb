//! The order of a table's keys: a list of leaves, each for a range of keys.
//!
//! Sorting many keys at once costs a fraction of sorting each one in. So a leaf only collects its new
//! keys, until it is large or a scan needs it. A leaf that a scan has needed stays sorted until it is
//! split, because further scans are likely there.
//!
//! The keys of a leaf share a prefix, such as the module, the collection and the first parts of a
//! typed key. A leaf has only the twelve bytes after that prefix, so most comparisons are of two
//! numbers, and read no key.

use std::cmp::Ordering;

use super::table::{Id, Table};

/// A leaf that stays sorted is split in two at so many keys.
const SORTED_KEYS_MAX: usize = 128;
/// Another leaf is split in eight at so many. This bounds the wait of a command for a scan's sort.
const COLLECTED_KEYS_MAX: usize = 8192;
const HEAD_BYTES: usize = 12;
/// How often a sort takes new heads from keys with equal heads, before it compares whole keys.
const HEAD_ROUNDS_MAX: u32 = 4;

/// Each method gets the table whose keys it orders. The default keeps all leaves sorted.
#[derive(Debug, Default)]
pub(super) struct Order {
    /// The first leaf starts at the empty key.
    leaves: Vec<Leaf>,
    is_lazy: bool,
}

/// The keys from `start` up to the start of the next leaf.
#[derive(Debug)]
struct Leaf {
    start: Box<[u8]>,
    /// The length of the prefix that all such keys have.
    prefix_len: usize,
    items: Vec<Item>,
    state: State,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    StaysSorted,
    /// Until the next key is added.
    Sorted,
    Unsorted,
}

/// The head of a key, which follows the leaf's prefix and is filled up with zeros, and then its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Item(u128);

impl Item {
    fn new(key: &[u8], prefix_len: usize, id: Id) -> Self {
        let rest = &key[prefix_len..];
        let head = rest.first_chunk::<HEAD_BYTES>().copied().unwrap_or_else(|| {
            let mut head = [0; HEAD_BYTES];
            head[..rest.len()].copy_from_slice(rest);
            head
        });
        let mut bytes = [0; 16];
        bytes[..HEAD_BYTES].copy_from_slice(&head);
        Self(u128::from_be_bytes(bytes) | u128::from(id))
    }

    fn head(self) -> u128 {
        self.0 >> Id::BITS
    }

    fn id(self) -> Id {
        self.0 as Id
    }
}

impl Order {
    /// An order whose leaves are sorted only [on demand](Self::first_unsorted).
    pub(super) fn lazy() -> Self {
        Self { leaves: Vec::new(), is_lazy: true }
    }

    /// Adds a row that the table has.
    pub(super) fn insert<T>(&mut self, table: &Table<T>, id: Id) {
        if self.leaves.is_empty() {
            let state = State::StaysSorted;
            self.leaves.push(Leaf { start: [].into(), prefix_len: 0, items: Vec::new(), state });
        }
        let key = table.key(id);
        let number = self.leaf_for(key);
        let leaf = &mut self.leaves[number];
        let item = Item::new(key, leaf.prefix_len, id);

        if leaf.state == State::StaysSorted {
            leaf.items.insert(leaf.position(table, key), item);
            if leaf.items.len() == SORTED_KEYS_MAX {
                self.split(table, number, SORTED_KEYS_MAX / 2);
            }
        } else {
            leaf.items.push(item);
            leaf.state = State::Unsorted;
            if leaf.items.len() == COLLECTED_KEYS_MAX {
                self.split(table, number, COLLECTED_KEYS_MAX / 8);
            }
        }
    }

    /// Removes a row that the table still has.
    pub(super) fn remove<T>(&mut self, table: &Table<T>, id: Id) {
        let key = table.key(id);
        let mut number = self.leaf_for(key);
        if self.leaves[number].state != State::StaysSorted {
            self.keep_sorted(table, number);
            number = self.leaf_for(key);
        }

        let leaf = &mut self.leaves[number];
        let removed = leaf.items.remove(leaf.position(table, key));
        debug_assert_eq!(removed.id(), id, "the keys are out of order");
        if number > 0 && leaf.items.is_empty() {
            self.leaves.remove(number);
            self.fit_prefix(table, number - 1);
        }
    }

    /// A leaf that must be [sorted](Self::keep_sorted) before so many `keys` of a range are read.
    pub(super) fn first_unsorted(
        &self,
        (start, end): (&[u8], Option<&[u8]>),
        reverse: bool,
        keys: usize,
    ) -> Option<usize> {
        let last = self.leaves.len().checked_sub(1)?;
        let from = if reverse { end } else { Some(start) };
        let mut number = from.map_or(last, |key| self.leaf_for(key));
        // The range may have none of the first leaf's keys.
        let mut keys_left = keys + self.leaves[number].items.len();
        while self.leaves[number].state != State::Unsorted {
            keys_left = keys_left.checked_sub(self.leaves[number].items.len())?;
            number = if reverse {
                (*self.leaves[number].start > *start).then(|| number - 1)?
            } else {
                let next = self.leaves.get(number + 1)?;
                end.is_none_or(|end| *next.start < *end).then_some(number + 1)?
            };
        }
        Some(number)
    }

    /// Sorts a leaf for scans.
    pub(super) fn keep_sorted<T>(&mut self, table: &Table<T>, number: usize) {
        if self.leaves[number].items.len() >= SORTED_KEYS_MAX {
            return self.split(table, number, SORTED_KEYS_MAX / 2);
        }
        self.sort(table, number);
        self.leaves[number].state = State::StaysSorted;
    }

    /// Sorts a leaf for one read. Returns whether there is such a leaf.
    pub(super) fn sort<T>(&mut self, table: &Table<T>, number: usize) -> bool {
        let Some(leaf) = self.leaves.get_mut(number) else { return false };
        if leaf.state == State::Unsorted {
            sort(table, &mut leaf.items, HEAD_ROUNDS_MAX);
            leaf.state = State::Sorted;
        }
        true
    }

    /// The rows from `start` up to `end` (not included; `None`: to the last). The leaves that are
    /// read must be sorted.
    pub(super) fn range<'a, T>(
        &'a self,
        table: &Table<T>,
        start: &[u8],
        end: Option<&[u8]>,
    ) -> impl DoubleEndedIterator<Item = Id> + use<'a, T> {
        let seek = |key| {
            let number = self.leaf_for(key);
            (number, self.leaves.get(number).map_or(0, |leaf| leaf.position(table, key)))
        };
        let (first, from) = if start.is_empty() { (0, 0) } else { seek(start) };
        let (last, to) = end.map_or((self.leaves.len(), 0), seek);
        let items_of = move |number: usize| {
            let Leaf { items, state, .. } = &self.leaves[number];
            let from = if number == first { from } else { 0 };
            let to = if number == last { to } else { items.len() };
            let items = items.get(from..to).unwrap_or_default();
            assert!(items.is_empty() || *state != State::Unsorted, "a scan would be out of order");
            items
        };
        (first..self.leaves.len().min(last + 1)).flat_map(items_of).map(|item| item.id())
    }

    /// The memory of the leaves, however few keys they have. The first one may still be small.
    pub(super) fn bytes(&self) -> usize {
        self.leaves.len().saturating_sub(1) * SORTED_KEYS_MAX * size_of::<Item>()
    }

    pub(super) fn clear(&mut self) {
        self.leaves.truncate(1);
        if let Some(leaf) = self.leaves.first_mut() {
            leaf.items.clear();
            leaf.prefix_len = 0;
        }
    }

    fn leaf_for(&self, key: &[u8]) -> usize {
        self.leaves.get(1..).unwrap_or_default().partition_point(|leaf| *leaf.start <= *key)
    }

    /// Divides a leaf into sorted leaves with so many `keys`.
    fn split<T>(&mut self, table: &Table<T>, number: usize, keys: usize) {
        self.sort(table, number);
        let state = if self.is_lazy { State::Sorted } else { State::StaysSorted };
        let first = &mut self.leaves[number];
        let later = first.items.split_off(keys);
        first.items.shrink_to(2 * keys);
        first.state = state;

        let prefix_len = first.prefix_len;
        let leaf_of = |items: &[Item]| {
            let start = table.key(items[0].id()).into();
            Leaf { start, prefix_len, items: items.to_vec(), state }
        };
        self.leaves.splice(number + 1..number + 1, later.chunks(keys).map(leaf_of));
        for number in number..=number + later.len().div_ceil(keys) {
            self.fit_prefix(table, number);
        }
    }

    /// Call this when a bound of the leaf has changed.
    fn fit_prefix<T>(&mut self, table: &Table<T>, number: usize) {
        let end = self.leaves.get(number + 1).map_or(&[][..], |next| &next.start);
        let prefix_len = common_len(&self.leaves[number].start, end);
        let leaf = &mut self.leaves[number];
        if leaf.prefix_len != prefix_len {
            leaf.prefix_len = prefix_len;
            take_heads(table, &mut leaf.items, prefix_len);
        }
    }
}

impl Leaf {
    /// How many keys of a sorted leaf are smaller than `key`, which is in the leaf's range.
    fn position<T>(&self, table: &Table<T>, key: &[u8]) -> usize {
        let head = Item::new(key, self.prefix_len, 0).head();
        self.items.partition_point(|item| match item.head().cmp(&head) {
            Ordering::Equal => table.key(item.id()) < key,
            order => order.is_lt(),
        })
    }
}

/// Sorts by heads. Keys with equal heads are sorted by later bytes, for some further `rounds`.
fn sort<T>(table: &Table<T>, items: &mut [Item], rounds: u32) {
    items.sort_unstable();
    for equal in items.chunk_by_mut(|left, right| left.head() == right.head()) {
        if equal.len() < 8 || rounds == 0 {
            equal.sort_unstable_by_key(|item| table.key(item.id()));
            continue;
        }

        let head = equal[0].head() << Id::BITS;
        let keys = equal.iter().map(|item| table.key(item.id()));
        let shorten = |prefix: &'_ [u8], key: &[u8]| {
            if key.starts_with(prefix) { prefix.len() } else { common_len(prefix, key) }
        };
        let first = table.key(equal[0].id());
        let prefix_len = keys.fold(first.len(), |len, key| shorten(&first[..len], key));
        take_heads(table, equal, prefix_len);
        sort(table, equal, rounds - 1);
        equal.iter_mut().for_each(|item| *item = Item(head | u128::from(item.id())));
    }
}

fn take_heads<T>(table: &Table<T>, items: &mut [Item], prefix_len: usize) {
    items.iter_mut().for_each(|it| *it = Item::new(table.key(it.id()), prefix_len, it.id()));
}

fn common_len(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(left, right)| left == right).count()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::super::step;
    use super::super::table::Hashed;
    use super::*;
    use crate::testing::sim_disk::Dice;

    /// Many such keys are prefixes of others, end in zeros, or differ only after their heads.
    fn key(dice: &mut Dice) -> Vec<u8> {
        let mut key = vec![dice.below(2) as u8; 14 * dice.below(3)];
        (0..dice.below(11)).for_each(|_| key.push([0, 1, 255][dice.below(3)]));
        key
    }

    /// The first keys of a range, read as a scan reads them.
    fn scan(
        order: &mut Order,
        table: &Table<()>,
        range: (&[u8], Option<&[u8]>),
        reverse: bool,
        keys: usize,
    ) -> Vec<Id> {
        while let Some(leaf) = order.first_unsorted(range, reverse, keys) {
            order.keep_sorted(table, leaf);
        }
        let mut ids = order.range(table, range.0, range.1);
        std::iter::from_fn(|| step(&mut ids, reverse)).take(keys).collect()
    }

    #[test]
    fn scans_are_in_order_while_leaves_are_filled_split_and_emptied() {
        for mut order in [Order::default(), Order::lazy()] {
            let mut dice = Dice(133);
            let mut table = Table::default();
            let mut model = BTreeSet::new();
            let mut emptied = 0;
            for round in 0..200 {
                for _ in 0..if round == 0 { 40_000 } else { dice.below(200) } {
                    let key = key(&mut dice);
                    if model.insert(key.clone()) {
                        let id = table.add(Hashed::new(&key), ());
                        order.insert(&table, id);
                    }
                }

                let [start, end] = [(); 2].map(|()| key(&mut dice));
                let end = (round % 3 > 0).then_some(&end[..]);
                let reverse = dice.below(2) == 0;
                let keys = [1, 65, 300][dice.below(3)];
                let mut inside =
                    model.range(start.clone()..).filter(|key| end.is_none_or(|end| key[..] < *end));
                let expected = std::iter::from_fn(|| step(&mut inside, reverse)).take(keys);
                let ids = scan(&mut order, &table, (&start, end), reverse, keys);
                assert!(ids.iter().map(|id| table.key(*id)).eq(expected), "{round}");

                let leaves = order.leaves.len();
                let scattered =
                    (0..table.peak_len() as Id).step_by(997).filter(|_| round % 50 == 49);
                for id in ids.into_iter().filter(|_| round % 4 == 3).chain(scattered) {
                    if table.has(id) {
                        model.remove(table.key(id));
                        order.remove(&table, id);
                        table.remove(id);
                    }
                }
                emptied += leaves.saturating_sub(order.leaves.len());
            }
            assert!(emptied > 10, "only {emptied} leaves were emptied");

            (0..order.leaves.len()).for_each(|leaf| assert!(order.sort(&table, leaf)));
            assert!(order.range(&table, b"", None).map(|id| table.key(id)).eq(&model));
        }
    }

    #[test]
    fn a_range_that_is_scanned_again_and_again_leaves_other_keys_unsorted() {
        let mut dice = Dice(133);
        let mut table = Table::default();
        let mut order = Order::lazy();
        for number in 0..20_000_u32 {
            let key = [&[1, dice.below(256) as u8][..], &number.to_be_bytes()].concat();
            let id = table.add(Hashed::new(&key), ());
            order.insert(&table, id);
            assert!(scan(&mut order, &table, (&[2], Some(&[3])), false, 3).is_empty());
        }
        assert!(order.leaves.len() < 30, "{} leaves", order.leaves.len());
    }
}
