//! Copies of a cluster that have its id. Two clusters here have one log until their steps differ.

use super::*;

const ORIGINAL: Home = Home { id: 1, is_copy: false };
const COPY: Home = Home { id: 2, is_copy: true };

fn at_home(own: Home) -> Cluster {
    let cluster = Cluster::new("a");
    cluster.0.lock().homes.own = own;
    cluster
}

/// An archive, the stopped cluster that has written it, and a copy of that cluster at `home`.
async fn copied(home: Home) -> (Memory, Cluster, Cluster) {
    let memory = Memory::default();
    let original = at_home(ORIGINAL);
    let copy = at_home(home);
    copy.command();
    archive_up_to(&memory, &original, original.command()).await;
    (memory, original, copy)
}

async fn archive_up_to(memory: &Memory, cluster: &Cluster, end: Restorable) -> Restorable {
    let running = start(memory.store(), cluster, options());
    running.reaches(end).await;
    running.stop().await;
    end
}

async fn proof(memory: &Memory, home: Home) -> Option<u64> {
    last_archived(&memory.store(), "a".repeat(32).parse().unwrap(), home).await.unwrap()
}

/// The log time of the end that a restore chooses.
fn restored_ms(memory: &Memory) -> Result<u64, String> {
    let archive = archive(memory);
    assert_eq!(verify::archive(&archive, Some(engine()), &mut Silent).problems, [""; 0]);
    let history = archive.history_to_restore(None).map_err(|error| error.to_string())?;
    Ok(history.end().unwrap().time_ms)
}

#[tokio::test]
async fn a_copy_archives_nothing_once_its_original_has_gone_on() {
    let (memory, original, copy) = copied(COPY).await;
    archive_up_to(&memory, &original, original.command()).await;
    let files = memory.files();

    copy.tick(5);
    let drill = start(memory.store(), &copy, options());
    let error = drill.until(|it| it.failures > 10).await.error.unwrap();
    assert!(error.contains("its original has gone on"), "{error}");
    drill.stop().await;
    assert_eq!(memory.files(), files);
}

#[tokio::test]
async fn a_moved_cluster_goes_on_in_a_history_of_its_own_and_deletes_none_of_the_old_one() {
    let (memory, _, moved) = copied(COPY).await;
    let old = memory.files();
    assert_eq!(proof(&memory, COPY).await, Some(2));

    let running = start(memory.store(), &moved, options());
    for _ in 0..3 {
        running.backs_up(moved.tick(8 * DAY)).await;
    }
    until(|| named(&memory, ".backup").len() == 1 + 2).await;
    running.stop().await;
    let end = archive_up_to(&memory, &moved, moved.command()).await;

    assert!(old.iter().all(|(name, file)| memory.files().get(name) == Some(file)));
    assert_eq!(archive(&memory).histories.len(), 2);
    assert_eq!(restored_ms(&memory), Ok(end.time_ms));
    assert_eq!(proof(&memory, COPY).await, Some(end.index));
    assert_eq!(proof(&memory, Home { id: 3, ..COPY }).await, Some(end.index));
}

#[tokio::test]
async fn a_drill_that_ran_first_neither_stops_its_original_nor_is_restored() {
    let (memory, original, copy) = copied(COPY).await;
    copy.tick(5);
    copy.tick(5);
    archive_up_to(&memory, &copy, copy.command()).await;
    assert_eq!(proof(&memory, ORIGINAL).await, Some(2));

    archive_up_to(&memory, &original, original.command()).await;
    let error = restored_ms(&memory).unwrap_err();
    assert!(error.contains("have both gone on") && error.contains("For the copy"), "{error}");

    original.tick(60);
    let end = archive_up_to(&memory, &original, original.command()).await;
    assert_eq!(restored_ms(&memory), Ok(end.time_ms));
    assert_eq!(named(&memory, ".backup").len(), 2, "the original has continued its history");
}

#[tokio::test]
async fn nodes_that_move_one_by_one_continue_their_history() {
    let memory = Memory::default();
    let cluster = at_home(ORIGINAL);
    for id in 1..4 {
        cluster.0.lock().homes = Homes { own: Home { id: id + 1, ..COPY }, others: vec![id] };
        archive_up_to(&memory, &cluster, cluster.command()).await;
    }
    assert_eq!(archive(&memory).histories.len(), 1);
}

#[tokio::test]
async fn copies_that_nothing_tells_apart_share_no_history_and_do_not_stop_each_other() {
    let (memory, one, other) = copied(ORIGINAL).await;
    let clusters = [one, other];
    let mut ends = [Restorable::default(); 2];
    clusters[0].tick(1);
    clusters[1].tick(2);

    // The second time, each finds its own history again.
    for _ in 0..2 {
        let writers = clusters.each_ref().map(|it| start(memory.store(), it, options()));
        for at in [0, 1, 0, 1, 1] {
            ends[at] = writers[at].reaches(clusters[at].command()).await;
        }
        for writer in writers {
            writer.stop().await;
        }
    }

    assert_eq!(archive(&memory).histories.len(), 2);
    assert!(restored_ms(&memory).unwrap_err().contains("have both gone on"));
    assert_eq!(proof(&memory, ORIGINAL).await, Some(ends[0].index));
}
