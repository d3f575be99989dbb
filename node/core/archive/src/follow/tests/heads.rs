//! Heads are added, and old ones deleted.

use super::*;
use crate::head::Head;

#[tokio::test]
async fn no_head_is_replaced_and_only_the_newest_stay() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let mut first = None;
    for _ in 0..2 {
        let running = start(memory.store(), &cluster, options());
        for _ in 0..prune::HEADS_KEPT {
            running.reaches(cluster.tick(1)).await;
        }
        let end = running.reaches(cluster.tick(1)).await;
        until(|| named(&memory, ".heads/").len() == prune::HEADS_KEPT).await;
        running.kill().await;
        let [history] = &archive(&memory).histories[..] else { panic!("there was no gap") };
        assert_eq!(history.reach().unwrap().last, end.index);
        let file = memory.files()[&Head::key(&history.folder)].clone();
        assert_eq!(*first.get_or_insert(file.clone()), file);
    }
}

#[tokio::test]
async fn old_heads_are_deleted_without_further_listings() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let lists_heads = |step, name: &str| step == Operation::List && name.ends_with(".heads");
    let (store, rejects_listings) = failing(&memory, lists_heads);
    let running = start(store, &cluster, options());
    for _ in 0..2 {
        for _ in 0..=prune::HEADS_KEPT {
            running.reaches(cluster.tick(1)).await;
        }
        until(|| named(&memory, ".heads/").len() == prune::HEADS_KEPT).await;
        rejects_listings.store(true, Relaxed);
    }
    running.kill().await;
}

#[tokio::test]
async fn a_head_is_deleted_although_its_write_seemed_to_fail() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let writes = AtomicU64::new(0);
    let store = memory.store_with(move |step, name: &str| {
        let adds_head = step == Operation::Finish && name.contains(".heads/");
        (adds_head && writes.fetch_add(1, Relaxed) == 10).then_some(Fault::LoseAnswer)
    });
    let running = start(store, &cluster, options());
    for _ in 0..2 * prune::HEADS_KEPT {
        running.reaches(cluster.tick(1)).await;
    }
    until(|| named(&memory, ".heads/").len() == prune::HEADS_KEPT).await;
    running.kill().await;
}

#[tokio::test]
async fn a_copy_without_hidden_files_restores_although_its_heads_are_newer_than_its_log() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let running = start(memory.store(), &cluster, options());
    running.reaches(cluster.command()).await;
    let copied = running.reaches(cluster.command()).await;
    cluster.command();
    running.stop().await;
    memory.set(&named(&memory, ".log").pop().unwrap(), None);
    assert!(restore(&archive(&memory), None).is_err());
    memory.set(&Head::key(&archive(&memory).histories[0].folder), None);
    assert_sound(&archive(&memory), copied);
}

#[tokio::test]
async fn the_head_has_the_newest_tls_mode_and_a_backup_that_of_its_time() {
    for at_backup in [false, true] {
        let memory = Memory::default();
        let cluster = Cluster::new("a");
        let requires_tls = || {
            let archive = archive(&memory);
            archive.requires_peer_tls(&archive.histories[0], None).unwrap()
        };
        cluster.0.lock().requires_peer_tls = Some(at_backup);
        let running = start(memory.store(), &cluster, options());
        running.reaches(cluster.command()).await;

        cluster.0.lock().requires_peer_tls = Some(!at_backup);
        running.reaches(cluster.command()).await;
        running.stop().await;
        assert_eq!(requires_tls(), !at_backup);

        named(&memory, "/.head").iter().for_each(|head| memory.set(head, None));
        assert_eq!(requires_tls(), at_backup);
    }
}
