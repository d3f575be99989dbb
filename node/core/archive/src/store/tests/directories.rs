use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use super::{keeps_the_promises, wait_until};
use crate::store::directory::Directory;
use crate::store::{Kind, Place, Store, background, block_on};

fn open(path: &Path) -> Store {
    Store::open(&Place::Directory(path.into())).unwrap()
}

#[tokio::test]
async fn a_directory_keeps_the_promises_for_its_owner_alone() {
    let dir = tempfile::tempdir().unwrap();
    let top = dir.path().join("new/archive");
    keeps_the_promises(&open(&top)).await;
    assert_eq!(fs::metadata(top.join("large")).unwrap().permissions().mode() & 0o777, 0o600);
    assert!(!top.join("a").exists());
    assert_eq!(open(&top.join("large")).prepare().await.unwrap_err().kind, Kind::Unusable);
}

#[tokio::test]
async fn only_the_drafts_of_dead_writers_are_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let store = open(dir.path());
    fs::write(dir.path().join(".balsa-partial-dead"), "half").unwrap();
    let mut alive = store.create("file").await.unwrap();
    alive.write("whole".into()).await.unwrap();
    open(dir.path()).prepare().await.unwrap();
    alive.finish().await.unwrap();
    store.create("aborted").await.unwrap().abort().await;
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 1);
    drop(store.create("dropped").await.unwrap());
    wait_until(|| fs::read_dir(&dir).unwrap().count() == 1);
}

#[tokio::test]
async fn a_task_can_block_for_more_steps_than_its_budget() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("file"), "text").unwrap();
    let store = open(dir.path()).blocking();
    assert!((0..300).all(|_| store.size("file") == Ok(4)));
}

#[test]
fn calls_that_hang_time_out_and_take_few_threads() {
    let directory = Arc::new(Directory::new("unused".into()));
    let mount = Arc::new((AtomicUsize::new(0), parking_lot::Mutex::new(())));
    let _hanging = mount.1.lock();
    for _ in 0..20 {
        let (directory, mount) = (Arc::clone(&directory), Arc::clone(&mount));
        let call = move |_: &Path| {
            mount.0.fetch_add(1, Ordering::SeqCst);
            drop(mount.1.lock());
            Ok(())
        };
        let step = Box::pin(async move { directory.at("", call).await });
        let error = block_on(background::run(Duration::from_millis(1), step)).unwrap_err();
        assert!(error.to_string().contains("no answer"), "{error}");
    }
    wait_until(|| mount.0.load(Ordering::SeqCst) == 4);
}

#[tokio::test]
async fn a_large_folder_is_listed_in_pages() {
    let dir = tempfile::tempdir().unwrap();
    for number in 0..2010 {
        fs::write(dir.path().join(number.to_string()), "").unwrap();
    }
    let store = Store::open(&Place::Directory(dir.path().into())).unwrap();
    let sizes = store.fold("", Vec::new(), |sizes, page| sizes.push(page.files.len()));
    assert_eq!(sizes.await.unwrap(), [1000, 1000, 10]);
}
