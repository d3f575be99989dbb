//! Random histories, compared with a model that keeps a copy of all keys for each revision.

use std::collections::BTreeMap;

use proptest::collection::vec;
use proptest::prelude::*;

use super::*;

/// More than one revision deletes.
const ALL_KEYS: usize = 100;

#[derive(Debug, Clone)]
enum Step {
    Put(String, usize),
    Delete(String, String),
    /// In one revision: deletes all from a key on, puts a key, and deletes again.
    Replace(String, String, String),
    /// These two go back by so many revisions.
    Compact(i64),
    Watch(String, String, i64),
    Read,
    /// Revokes the lease that values of odd length have, and grants it again.
    Revoke,
    /// Time for one step of a removal.
    Tick,
    Sweep,
}

fn step() -> impl Strategy<Value = Step> {
    let key = || (b'a'..b'm').prop_map(|letter| char::from(letter).to_string());
    let end = || prop_oneof![Just(String::new()), Just("\0".to_owned()), key()];
    prop_oneof![
        12 => (key(), 0..400_usize).prop_map(|(key, size)| Step::Put(key, size)),
        2 => (key(), end()).prop_map(|(key, end)| Step::Delete(key, end)),
        1 => (key(), key(), key()).prop_map(|(a, b, c)| Step::Replace(a, b, c)),
        1 => (0..8_i64).prop_map(Step::Compact),
        2 => (key(), end(), -2..8_i64).prop_map(|(key, end, back)| Step::Watch(key, end, back)),
        2 => Just(Step::Read),
        1 => Just(Step::Revoke),
        2 => Just(Step::Tick),
        1 => Just(Step::Sweep),
    ]
}

fn is_in(key: &[u8], start: &str, end: &str) -> bool {
    match end {
        "" => key == start.as_bytes(),
        _ => key >= start.as_bytes() && (end == "\0" || key < end.as_bytes()),
    }
}

#[derive(Default)]
struct Model {
    keys: BTreeMap<Bytes, KeyValue>,
    /// By revision, from 0.
    copies: Vec<BTreeMap<Bytes, KeyValue>>,
    events: Vec<Event>,
}

impl Model {
    fn revision(&self) -> i64 {
        self.copies.len() as i64 - 1
    }

    fn put(&mut self, key: &str, value: &str) -> Request {
        let mod_revision = self.revision() + 1;
        let new = KeyValue { key: bytes(key), create_revision: mod_revision, ..Default::default() };
        let kv = self.keys.entry(bytes(key)).or_insert(new);
        (kv.mod_revision, kv.version, kv.value) = (mod_revision, kv.version + 1, bytes(value));
        kv.lease = value.len() as i64 % 2;
        let prev_kv = self.copies.last().unwrap().get(&kv.key).filter(|_| kv.version > 1).cloned();
        self.events.push(Event { r#type: 0, kv: Some(kv.clone()), prev_kv });
        Request::RequestPut(PutRequest { lease: kv.lease, ..put(key, value) })
    }

    fn delete(&mut self, start: &str, end: &str) -> Request {
        self.delete_if(|kv| is_in(&kv.key, start, end));
        Request::RequestDeleteRange(delete(start, end))
    }

    fn delete_if(&mut self, condition: impl Fn(&KeyValue) -> bool) {
        let mod_revision = self.revision() + 1;
        for (key, _) in self.keys.extract_if(.., |_, kv| condition(kv)) {
            let prev_kv = self.copies.last().unwrap().get(&key).cloned();
            let kv = Some(KeyValue { key, mod_revision, ..Default::default() });
            self.events.push(Event { r#type: 1, kv, prev_kv });
        }
    }

    fn compare(&self, store: &mut Store, revision: i64) {
        for (key, end, sort_order) in [("a", "\0", 0), ("c", "j", 2), ("d", "", 0)] {
            let mut kvs: Vec<_> = self.copies[revision as usize].values().cloned().collect();
            kvs.retain(|kv| is_in(&kv.key, key, end));
            if sort_order == 2 {
                kvs.reverse();
            }
            let request = RangeRequest { revision, limit: 3, sort_order, ..range(key, end) };
            let found = store.range(request).unwrap();
            assert_eq!((found.count, found.more), (kvs.len() as i64, kvs.len() > 3));
            assert_eq!(found.kvs, kvs[..kvs.len().min(3)]);
        }
    }
}

fn run(steps: Vec<Step>, step_keys: usize) {
    STEP_KEYS.set(step_keys);
    let (mut store, mut compacted) = (Store::new(), 1);
    let mut model = Model { copies: vec![BTreeMap::new(); 2], ..Model::default() };
    store.grant(1, 9999).unwrap();
    let mut stream = Live::bidirectional(Etcd::watch, WatchRequest::default());
    let (mut watchers, mut responses) = (Vec::new(), Vec::new());
    for step in steps.into_iter().chain([Step::Sweep]) {
        let (events, mut ops) = (model.events.len(), Vec::new());
        match step {
            Step::Put(key, size) => ops.push(model.put(&key, &"v".repeat(size))),
            Step::Delete(key, end) => ops.push(model.delete(&key, &end)),
            Step::Replace(a, b, c) => {
                ops.extend([model.delete(&a, "\0"), model.put(&b, ""), model.delete(&c, "\0")]);
            }
            Step::Compact(back) if model.revision() - back > compacted => {
                compacted = model.revision() - back;
                store.compact(compacted).unwrap();
            }
            Step::Watch(key, end, back) if is_in(key.as_bytes(), &key, &end) => {
                let start = (model.revision() - back).max(compacted + 1);
                stream.send(create(watcher(&key, &end, start)));
                watchers.push((key, end, start));
                responses.extend(store.read(&mut stream));
            }
            Step::Revoke => {
                model.delete_if(|kv| kv.lease == 1);
                store.0.command(Etcd::lease_revoke, LeaseRevokeRequest { id: 1 }).unwrap();
                store.grant(1, 9999).unwrap();
            }
            Step::Tick => {
                (compacted..=model.revision()).for_each(|it| model.compare(&mut store, it));
                store.0.advance(Duration::from_millis(1));
            }
            Step::Sweep => {
                store.0.advance(Duration::from_millis(200));
                responses.extend(store.read(&mut stream));
                store.pass(3);
                (compacted..=model.revision()).for_each(|it| model.compare(&mut store, it));
            }
            _ => responses.extend(store.read(&mut stream)),
        }
        if model.events.len() > events {
            model.copies.push(model.keys.clone());
        }
        assert_eq!(store.txn(ops).unwrap().header.unwrap().revision, model.revision());
    }
    for (id, (key, end, start)) in (0..).zip(watchers) {
        let wanted = |kv: &KeyValue| kv.mod_revision >= start && is_in(&kv.key, &key, &end);
        let expected = model.events.iter().filter(|event| event.kv.as_ref().is_some_and(wanted));
        let sent = responses.iter().filter(|it| it.watch_id == id).flat_map(|it| &it.events);
        let (mut sent, mut expected) = (Vec::from_iter(sent), Vec::from_iter(expected));
        if step_keys < ALL_KEYS {
            // The deletion of a key that is put again comes earlier within its revision.
            let place = |event: &&Event| event.kv.clone().map(|kv| (kv.mod_revision, kv.key));
            assert!(sent.is_sorted_by_key(|event| place(event).unwrap().0));
            sent.sort_by_key(place);
            expected.sort_by_key(place);
        }
        assert_eq!(sent, expected);
    }
    let last = store.put("z", "");
    store.compact(last).unwrap();
    store.pass(3);
    assert_eq!((store.rows("changes"), store.rows("deleted")), (model.keys.len() + 1, 0));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn ranges_and_events_are_those_of_the_model(steps in vec(step(), 0..80)) {
        run(steps, ALL_KEYS);
    }

    #[test]
    fn ranges_and_events_are_those_of_the_model_if_deletions_take_steps(
        steps in vec(step(), 0..80),
        keys in 0..3_usize,
    ) {
        run(steps, keys);
    }
}
