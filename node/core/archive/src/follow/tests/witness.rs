//! A machine that does not write looks at the archive.

use super::*;

/// Lets a writer archive a command, and returns its index.
async fn write(memory: &Memory, cluster: &Cluster) -> u64 {
    let running = start(memory.store(), cluster, options());
    let end = running.reaches(cluster.command()).await;
    running.stop().await;
    end.index
}

fn copy(from: &Memory, to: &Memory) {
    from.files().into_iter().for_each(|(name, file)| to.set(&name, Some(file)));
}

#[tokio::test]
async fn a_directory_without_the_cluster_is_noticed_at_once_unless_its_listing_was_cached() {
    let written = Memory::default();
    let own = Memory::default();
    write(&own, &Cluster::new("b")).await;
    let index = write(&written, &Cluster::new("a")).await;
    let why = Witness::new(own.store(), "a".repeat(32)).look(index, Instant::now()).await;
    assert_eq!(why.unwrap(), "memory: has no files of this cluster");

    let cache = own.clone();
    let steps = AtomicU64::new(0);
    let cached = own.store_with(move |_, _| {
        if steps.fetch_add(1, Relaxed) == 1 {
            copy(&written, &cache);
        }
        None
    });
    assert_eq!(Witness::new(cached, "a".repeat(32)).look(index, Instant::now()).await, None);
}

#[tokio::test]
async fn a_directory_may_be_a_minute_behind_or_fail_for_so_long_but_not_for_two() {
    let written = Memory::default();
    let own = Memory::default();
    let cluster = Cluster::new("a");
    let (store, fails) = failing(&own, |_, _| true);
    let mut witness = Witness::new(store, "a".repeat(32));
    let begun = Instant::now();
    let mut look = async |index, minute: u64| {
        witness.look(index, begun + Duration::from_secs(60 * minute)).await
    };
    let mut index = write(&written, &cluster).await;
    for minute in 0..4 {
        copy(&written, &own);
        index = write(&written, &cluster).await;
        assert_eq!(look(index, minute).await, None);
    }
    assert_eq!(look(index + 1, 4).await, None);
    assert_eq!(look(index + 2, 5).await.unwrap(), "memory: lacks the newest files");
    copy(&written, &own);
    assert_eq!(look(index, 6).await, None);

    fails.store(true, Relaxed);
    assert_eq!((look(index, 7).await, look(index + 1, 8).await), (None, None));
    assert!(look(index + 2, 9).await.unwrap().contains("an injected fault"));
}
