//! Stores that delete only old files.

use super::*;
use crate::Name;

/// Where a file ends, or an added head.
fn index_in(key: &str) -> Option<u64> {
    let name = key.rsplit('/').next()?;
    let of_head = || Some(!name.split_once('-')?.0.parse::<u64>().ok()?);
    Name::parse(name).map(|it| it.last).or_else(of_head)
}

/// It deletes only files that end before the returned index.
fn write_once(memory: &Memory) -> (Store, Arc<AtomicU64>) {
    let expired = Arc::new(AtomicU64::new(0));
    let limit = expired.clone();
    let store = memory.store_with(move |step, key: &str| {
        let is_retained = step == Operation::Delete && index_in(key)? >= limit.load(Relaxed);
        is_retained.then_some(Fault::Retained)
    });
    (store, expired)
}

#[tokio::test]
async fn writers_continue_each_other_and_a_lost_end_is_noticed() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let (store, _) = write_once(&memory);
    for _ in 0..3 {
        let running = start(store.clone(), &cluster, options());
        running.reaches(cluster.command()).await;
        running.reaches(cluster.command()).await;
        let idle = running.reaches(cluster.tick(60)).await;
        assert_eq!(running.state.borrow().failures, 0);
        running.kill().await;
        let restored = restore(&archive(&memory), Some(Point::Time(idle.time_ms)));
        assert_eq!(restored.unwrap(), idle.index - 1);
    }
    let [history] = &archive(&memory).histories[..] else { panic!("there was no gap") };
    assert!(history.logs.is_sorted_by(|a, b| Some(a.last + 1) == b.first), "{:?}", history.logs);

    memory.set(&named(&memory, ".log").pop().unwrap(), None);
    let error = restore(&archive(&memory), None).unwrap_err();
    assert!(error.to_string().contains("are missing"), "{error}");
}

#[tokio::test]
async fn a_retention_beyond_what_is_kept_only_delays_pruning() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let (store, expired) = write_once(&memory);
    let running = start(store, &cluster, options());
    let mut days = Vec::new();
    for _ in 0..12 {
        let day = cluster.tick(DAY);
        running.backs_up(day).await;
        days.push(day);
    }
    for _ in 0..prune::HEADS_KEPT {
        running.reaches(cluster.tick(1)).await;
    }
    expired.store(days[2].index, Relaxed);
    let oldest_head = || index_in(&named(&memory, ".heads/").pop()?);
    until(|| named(&memory, ".backup").len() == 10 && oldest_head() >= Some(days[2].index)).await;
    let end = running.reaches(cluster.command()).await;
    assert_eq!(running.state.borrow().failures, 0);
    running.stop().await;
    assert_sound(&archive(&memory), end);
}
