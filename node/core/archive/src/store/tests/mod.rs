//! What every kind of store promises.

mod buckets;
mod directories;
mod places;
#[path = "../../../tests/s3/mod.rs"]
mod s3;
mod settings;

use std::io::Read;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;

use super::{Entry, Fault, Kind, Memory, Operation, Store};

/// Two parts of an upload.
const LARGE: usize = (8 << 20) + 1000;

fn noise(seed: u8, length: usize) -> Bytes {
    let mut bytes = vec![0; length];
    blake3::Hasher::new().update(&[seed]).finalize_xof().fill(&mut bytes);
    bytes.into()
}

fn wait_until(condition: impl Fn() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed().as_secs() < 60, "the condition does not come true");
        std::thread::sleep(Duration::from_millis(10));
    }
}

async fn keeps_the_promises(store: &Store) {
    store.prepare().await.unwrap();
    store.prepare().await.unwrap();
    assert_eq!(store.list("").await.unwrap(), Default::default());
    assert_eq!(store.list("none").await.unwrap(), Default::default());
    let missing = store.get("none").await.unwrap_err();
    assert_eq!(missing.kind, Kind::Missing);
    assert!(missing.to_string().starts_with(&format!("cannot read {store}/none: ")), "{missing}");

    store.put("a/ü +%20:", "first".into()).await.unwrap();
    store.put("a/ü +%20:", "first".into()).await.unwrap();
    assert_eq!(store.put("a/ü +%20:", "other".into()).await.unwrap_err().kind, Kind::Exists);
    assert_eq!(store.create("a/ü +%20:").await.unwrap_err().kind, Kind::Exists);
    store.put("ab/empty", Bytes::new()).await.unwrap();
    assert_eq!(store.get("ab/empty").await.unwrap(), "");
    assert_eq!(store.list("").await.unwrap().folders, ["a", "ab"]);
    assert_eq!(store.list("a").await.unwrap().files, [Entry { name: "ü +%20:".into(), size: 5 }]);
    store.delete_folder("a").await.unwrap();
    assert_eq!(store.get("a/ü +%20:").await.unwrap(), "first");
    for _ in 0..2 {
        store.delete("a/ü +%20:").await.unwrap();
        store.delete_folder("a").await.unwrap();
    }
    assert_eq!(store.size("a/ü +%20:").await.unwrap_err().kind, Kind::Missing);
    shows_only_the_whole_file_of_one_writer(store).await;
}

async fn shows_only_the_whole_file_of_one_writer(store: &Store) {
    let mut first = store.create("large").await.unwrap();
    let mut second = store.create("large").await.unwrap();
    first.write(noise(1, LARGE)).await.unwrap();
    second.write(noise(2, LARGE)).await.unwrap();
    assert_eq!(store.list("").await.unwrap().files, []);
    first.finish().await.unwrap();
    assert_eq!(second.finish().await.unwrap_err().kind, Kind::Exists);
    let mut read = Vec::new();
    store.blocking().read("large").unwrap().read_to_end(&mut read).unwrap();
    assert!(read == noise(1, LARGE));

    join_all((0..4).map(|race| keeps_one_of_three_racing_files(store, race))).await;
}

/// SeaweedFS lets rivals for a name retry at the same moments, with a growing delay. The last of
/// eight can wait longer than a server may be silent.
async fn keeps_one_of_three_racing_files(store: &Store, race: u8) {
    let name = format!("raced-{race}");
    let results = join_all((0..3).map(|seed| store.put(&name, noise(seed, 99)))).await;
    assert!(results.iter().any(Result::is_ok), "{results:?}");

    let stored = store.get(&name).await.unwrap();
    for (result, seed) in results.iter().zip(0..) {
        let expected = if stored == noise(seed, 99) { Ok(()) } else { Err(Kind::Exists) };
        assert_eq!(result.clone().map_err(|error| error.kind), expected, "{result:?}");
    }
}

#[test]
fn memory_keeps_the_promises_without_a_runtime() {
    super::block_on(keeps_the_promises(&Memory::default().store()));
}

#[tokio::test]
async fn only_a_lost_answer_leaves_a_file() {
    for (fault, files) in [(Fault::Fail, 0), (Fault::LoseAnswer, 1)] {
        let memory = Memory::default();
        let store = memory.store_with(move |step, _| (step == Operation::Finish).then_some(fault));
        assert_eq!(store.put("file", "text".into()).await.unwrap_err().kind, Kind::Failed);
        assert_eq!(memory.files().len(), files);
        memory.store().put("file", "text".into()).await.unwrap();
    }
}

#[tokio::test]
async fn a_file_with_a_failed_or_cancelled_part_gets_no_name() {
    for fault in [Fault::Fail, Fault::Hang] {
        let memory = Memory::default();
        let store = memory.store_with(move |step, _| (step == Operation::Write).then_some(fault));
        let mut writer = store.create("file").await.unwrap();
        assert_ne!(futures::FutureExt::now_or_never(writer.write("text".into())), Some(Ok(())));
        assert!(tokio::spawn(writer.finish()).await.unwrap().is_err());
        assert!(memory.files().is_empty());
    }
}
