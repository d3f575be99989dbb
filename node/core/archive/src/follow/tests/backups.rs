//! When a backup is made before its time, and what it ends.

use super::*;

#[tokio::test]
async fn a_backup_that_is_cut_short_is_noticed_without_a_key_and_followed_by_another() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let (key, recipient) = Keys::generate();
    let options = Options { seal: Seal::to(vec![recipient]), ..options() };
    let running = start(memory.store(), &cluster, options.clone());
    let first = running.reaches(cluster.command()).await;
    running.stop().await;
    let name = named(&memory, ".backup").remove(0);
    let file = memory.files()[&name].clone();
    memory.set(&name, Some(file.slice(..file.len() - 1)));
    let problems = verify::archive(&archive(&memory), None, &mut Silent).problems.concat();
    assert!(problems.contains("is cut short"), "{problems}");

    let running = start(memory.store(), &cluster, options);
    let state = running.until(|it| it.has_lost_backups).await;
    assert!(state.restorable.is_none() && state.gap.unwrap().why.contains("is cut short"));
    let end = cluster.command();
    let gap = running.backs_up(end).await.gap.unwrap();
    assert_eq!((gap.from_ms, gap.to_ms), (first.time_ms, end.time_ms));
    let archive = Archive::of(memory.store(), Keys::parse(key.as_bytes()).unwrap()).unwrap();
    assert_eq!(restore(&archive, None).unwrap(), end.index);
}

#[tokio::test]
async fn a_gap_lasts_until_a_backup_succeeds() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let running = start(memory.store(), &cluster, options());
    let last = running.reaches(cluster.command()).await;
    running.stop().await;
    for _ in 0..2 {
        let missed = cluster.command();
        cluster.0.lock().trimmed = missed.index;
        let full_disk = Options { reserve_bytes: u64::MAX, ..options() };
        let running = start(memory.store(), &cluster, full_disk);
        assert!(running.until(|it| it.error.is_some()).await.gap.unwrap().is_open);
        running.stop().await;
    }
    let end = cluster.tick(3600);
    let gap = start(memory.store(), &cluster, options()).backs_up(end).await.gap.unwrap();
    assert_eq!((gap.from_ms, gap.to_ms, gap.is_open), (last.time_ms, end.time_ms, false));
}

#[tokio::test]
async fn a_log_that_outweighs_the_state_brings_the_next_backup_forward() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let running = start(memory.store(), &cluster, Options { early_log_bytes: 0, ..options() });
    let bytes =
        |part| named(&memory, part).iter().map(|it| memory.files()[it].len()).sum::<usize>();
    let mut end = running.reaches(cluster.command()).await;
    let limit = 4 * bytes(".backup");
    while bytes(".log") <= limit {
        assert_eq!(cluster.0.lock().backups, 1);
        end = running.reaches(cluster.command()).await;
    }
    running.backs_up(end).await;
}

#[tokio::test]
async fn a_restore_begins_before_a_newest_backup_that_is_cut_short() {
    let memory = Memory::default();
    let cluster = Cluster::new("a");
    let running = start(memory.store(), &cluster, options());
    running.reaches(cluster.command()).await;
    running.backs_up(cluster.tick(DAY)).await;
    let end = cluster.command();
    running.stop().await;
    memory.set(&named(&memory, ".backup")[1], Some(Bytes::new()));
    assert_eq!(restore(&archive(&memory), None).unwrap(), end.index);
}
