use std::fs;
use std::os::unix::fs::PermissionsExt;

use tempfile::{TempDir, tempdir};

use super::*;
use crate::config::{Cluster, Raft, Storage};
use crate::meta::Meta;
use crate::raft::types::Member;

const CLUSTER: ClusterId = ClusterId([7; 16]);
const HERE: Evidence = Evidence { claim: ClaimAnswer::Absent, birth_time: |_| Some(1) };
const COPIED: Evidence = Evidence { claim: ClaimAnswer::Absent, birth_time: |_| Some(2) };

fn config(dir: &Path) -> Config {
    let own = Member::default();
    Config {
        name: "balsa-0".into(),
        ordinal: 0,
        data_dir: dir.into(),
        query_threads: 1,
        large_message_bytes: 0,
        held_apply_version: None,
        cluster: Cluster {
            name: "test".into(),
            members: Vec::new(),
            beyond: Vec::new(),
            names: Vec::new(),
            own,
            bootstrap_hash: [0; 32],
        },
        raft: Raft {
            heartbeat_interval_ms: 1,
            election_timeout_min_ms: 2,
            election_timeout_max_ms: 3,
            snapshot_log_bytes: 0,
            keep_log_bytes: 0,
        },
        storage: Storage {
            cache_bytes: 0,
            checkpoint_bytes: 0,
            checkpoint_interval_ms: 0,
            reserve_bytes: 0,
            adapted: Default::default(),
            log: Default::default(),
            always_compile: false,
            row_cache_bytes_min: 0,
        },
        otlp: None,
        tls: Default::default(),
        origin: Origin::unknown(dir),
        archived_index: 0,
    }
}

/// The directory of a member that has never run under this release.
fn member() -> TempDir {
    let dir = tempdir().unwrap();
    Meta::open(dir.path(), "balsa-0").unwrap().adopt(CLUSTER).unwrap();
    fs::create_dir(dir.path().join("log")).unwrap();
    fs::write(dir.path().join("log/0000000001.log"), "entries").unwrap();
    dir
}

/// Dropping the result without [`Origin::note_stop`] is a crash.
fn start(dir: &TempDir, evidence: Evidence) -> Origin {
    let origin = Origin::examine(&config(dir.path()), evidence).unwrap();
    origin.note_start().unwrap();
    origin
}

fn is_quiet(origin: &Origin) -> bool {
    origin.waits().is_none() && origin.note().is_none()
}

fn known(uid: &str) -> ClaimAnswer {
    ClaimAnswer::Known(Claim { uid: uid.into(), volume: "pv-1".into() })
}

fn claimed(uid: &str) -> Evidence {
    Evidence { claim: known(uid), ..HERE }
}

fn in_outage() -> Evidence {
    Evidence { claim: ClaimAnswer::Unknown("the API is away".into()), ..HERE }
}

/// From now on, the record cannot be replaced.
fn fill_disk(dir: &TempDir) {
    fs::create_dir(dir.path().join("origin.new")).unwrap();
}

#[test]
fn an_upgrade_a_crash_and_a_restart_are_no_restore() {
    let dir = member();
    assert!(is_quiet(&start(&dir, HERE)));
    let after_crash = start(&dir, HERE);
    after_crash.note_stop().unwrap();
    assert!(is_quiet(&after_crash) && is_quiet(&start(&dir, HERE)));
}

#[test]
fn a_copy_of_a_running_node_waits_even_after_a_stop_and_without_evidence() {
    let dir = member();
    start(&dir, HERE);
    // Commands that only look at the directory leave the mark.
    drop(Meta::open(dir.path(), "balsa-0").unwrap());

    let copy = start(&dir, COPIED);
    assert!(copy.waits().unwrap().contains("is a copy of a running node's"));
    copy.note_stop().unwrap();
    assert_eq!(start(&dir, Evidence::NONE).waits(), copy.waits());
}

#[test]
fn a_copy_of_a_stopped_node_warns_once_and_becomes_the_original() {
    let dir = member();
    start(&dir, HERE).note_stop().unwrap();
    let copy = start(&dir, COPIED);
    assert!(copy.waits().is_none() && copy.note().unwrap().contains("copy of a stopped node's"));
    assert!(is_quiet(&start(&dir, COPIED)), "after a crash");
}

#[test]
fn each_new_claim_is_a_copy_even_with_the_old_volumes_name() {
    let dir = member();
    start(&dir, claimed("a"));
    assert!(is_quiet(&start(&dir, claimed("a"))));
    assert!(start(&dir, claimed("b")).waits().unwrap().contains("has the UID b"));
}

#[test]
fn a_stopped_node_can_move_to_a_new_claim() {
    let dir = member();
    start(&dir, claimed("a")).note_stop().unwrap();
    let moved = start(&dir, claimed("b"));
    assert!(moved.waits().is_none() && moved.note().is_some());
    assert!(is_quiet(&start(&dir, claimed("b"))), "after a crash");
}

#[test]
fn a_claim_is_remembered_over_starts_and_stops_that_cannot_read_it() {
    let dir = member();
    start(&dir, claimed("a"));
    start(&dir, in_outage()).note_stop().unwrap();
    let node = start(&dir, in_outage());
    assert!(is_quiet(&node) && node.unread_claim().is_some());
    assert!(start(&dir, claimed("b")).waits().is_some());
}

#[test]
fn a_first_claim_that_is_read_late_is_stored() {
    let dir = member();
    let node = start(&dir, Evidence { birth_time: |_| None, ..in_outage() });
    assert_eq!(node.note_late_claim(in_outage().claim), None);
    assert!(node.lacks_evidence() && node.unread_claim().is_some() && !node.may_be_copy());

    assert_eq!(node.note_late_claim(known("a")), None);
    assert!(is_quiet(&node) && !node.lacks_evidence() && node.unread_claim().is_none());
    assert!(start(&dir, claimed("b")).waits().is_some());
}

#[test]
fn a_new_claim_that_is_read_late_makes_the_copy_of_a_running_node_wait() {
    for is_full in [false, true] {
        let dir = member();
        start(&dir, claimed("a"));
        let copy = start(&dir, in_outage());
        if is_full {
            fill_disk(&dir);
        }
        assert!(copy.note_late_claim(known("b")).unwrap().contains("copy of a running node's"));
        copy.note_stop().unwrap();
        assert_eq!(start(&dir, claimed("b")).waits(), copy.waits());
    }
}

#[test]
fn a_move_during_an_outage_is_no_restore() {
    let dir = member();
    start(&dir, claimed("a")).note_stop().unwrap();
    let moved = start(&dir, in_outage());
    assert!(moved.may_be_copy());
    assert_eq!(moved.note_late_claim(known("b")), None);
    assert!(moved.note().unwrap().contains("copy of a stopped node's"));
    start(&dir, claimed("b")).note_stop().unwrap();

    // The files show the next move, so the old claim is not that of this volume.
    start(&dir, Evidence { claim: in_outage().claim, ..COPIED });
    assert!(is_quiet(&start(&dir, Evidence { claim: known("c"), ..COPIED })), "after a crash");
}

#[test]
fn a_start_asks_longer_only_if_its_vote_depends_on_the_claim() {
    let dir = member();
    let usual = claim::patience(dir.path());
    start(&dir, HERE);
    assert_eq!(claim::patience(dir.path()), usual);
    let node = start(&dir, claimed("a"));
    assert!(claim::patience(dir.path()) > usual);
    node.note_stop().unwrap();
    assert_eq!(claim::patience(dir.path()), usual);
}

#[test]
fn evidence_that_is_absent_at_either_start_proves_nothing() {
    let dir = member();
    let other = Evidence { claim: known("second"), ..COPIED };
    for evidence in [claimed("a"), Evidence::NONE, other] {
        assert!(is_quiet(&start(&dir, evidence)));
    }
    let path = dir.path().join(record::FILE);
    fs::write(&path, fs::read_to_string(&path).unwrap().replace("second", "third")).unwrap();
    assert!(is_quiet(&start(&dir, claimed("a"))), "the file is damaged");
}

#[test]
fn a_full_disk_keeps_the_evidence_that_is_still_true() {
    let dir = member();
    start(&dir, claimed("a"));
    fill_disk(&dir);
    assert!(!start(&dir, claimed("a")).lacks_evidence());
    assert!(start(&dir, claimed("b")).waits().is_some());
}

#[test]
fn an_earlier_release_voids_the_mark_and_the_verdict() {
    let dir = member();
    let run_earlier_release = || File::create(dir.path().join(meta::LOCK)).unwrap();
    start(&dir, HERE);
    run_earlier_release();
    assert!(start(&dir, COPIED).waits().is_none(), "it was moved under that release");

    assert!(start(&dir, HERE).waits().is_some());
    run_earlier_release();
    assert!(is_quiet(&start(&dir, HERE)));
}

#[test]
fn a_full_disk_causes_no_false_alarm() {
    let dir = member();
    let node = start(&dir, HERE);
    fill_disk(&dir);
    node.note_stop().unwrap();
    assert!(start(&dir, COPIED).waits().is_none(), "it was moved to a larger disk");
    assert!(is_quiet(&start(&dir, COPIED)), "it could not store its new origin, and crashed");
}

#[test]
fn real_files_are_a_copy_only_if_they_were_created_anew() {
    let (dir, real) = (member(), || Evidence { claim: ClaimAnswer::Absent, birth_time });
    start(&dir, real());
    let (path, renamed) = (dir.path().join(record::FILE), dir.path().join("renamed"));
    fs::set_permissions(&path, fs::Permissions::from_mode(0o660)).unwrap();
    File::open(&path).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    fs::rename(&path, &renamed).unwrap();
    fs::rename(&renamed, &path).unwrap();
    assert!(is_quiet(&start(&dir, real())));

    // The new file may get the old inode. The kernel's clock for files has steps of milliseconds.
    let (bytes, born) = (fs::read(&path).unwrap(), birth_time(&path));
    while born.is_some() && birth_time(&path) == born {
        fs::remove_file(&path).unwrap();
        fs::write(&path, &bytes).unwrap();
    }
    assert_eq!(start(&dir, real()).waits().is_some(), born.is_some());
}

#[test]
fn a_node_that_rejoins_keeps_its_data_only_if_the_cluster_may_lack_it() {
    for is_kept in [false, true] {
        let dir = member();
        let (_, id) = meta::ids(dir.path()).unwrap();
        let others = [meta::TLS_MODES, "notes.txt"].map(|name| dir.path().join(name));
        others.iter().for_each(|path| fs::write(path, "").unwrap());
        start(&dir, HERE);
        start(&dir, COPIED).order_to_join(!is_kept).unwrap();

        let new = start(&dir, COPIED);
        assert!(new.waits().is_none() && new.note().unwrap().contains("joins as a new member"));
        assert_ne!(Meta::open(dir.path(), "balsa-0").unwrap().node_id, id);
        let kept = dir.path().join(format!("replaced-{id}"));
        assert_eq!(meta::ids(&kept).is_some(), is_kept);
        assert_eq!(kept.join("log/0000000001.log").exists(), is_kept);
        assert!(others.iter().all(|path| path.exists()));
    }
}

#[test]
#[cfg(target_os = "linux")]
fn a_log_on_another_file_system_is_kept_too() {
    let (dir, other) = (member(), tempfile::tempdir_in("/dev/shm").unwrap());
    let (_, id) = meta::ids(dir.path()).unwrap();
    fs::remove_dir_all(dir.path().join("log")).unwrap();
    std::os::unix::fs::symlink(other.path(), dir.path().join("log")).unwrap();
    fs::write(other.path().join("0000000001.log"), "entries").unwrap();
    start(&dir, HERE);
    start(&dir, COPIED).order_to_join(false).unwrap();

    start(&dir, COPIED);
    let kept = dir.path().join(format!("replaced-{id}/log/0000000001.log"));
    assert_eq!(fs::read_to_string(kept).unwrap(), "entries");
    assert_eq!(fs::read_dir(other.path()).unwrap().count(), 0);
}

#[test]
fn a_copy_does_not_carry_out_the_order_of_its_original() {
    let dir = member();
    start(&dir, HERE).order_to_lead(CLUSTER).unwrap();
    let copy = start(&dir, COPIED);
    assert!(copy.waits().is_some() && copy.damage().is_none());
    assert_eq!(copy.cluster_id(), Some(CLUSTER));
}

#[test]
fn a_failed_recovery_is_damage_for_one_start() {
    let dir = member();
    start(&dir, HERE).order_to_lead(CLUSTER).unwrap();
    let failed = start(&dir, HERE);
    assert!(failed.damage().unwrap().starts_with("its recovery has failed"));
    assert_eq!(failed.dir_to_open(), dir.path().join(SCRATCH));
    assert!(matches!(meta::lock(dir.path()), Err(Error::InUse(_))));

    drop(failed);
    let again = start(&dir, HERE);
    assert!(again.waits().is_some() && again.damage().is_none());
}
