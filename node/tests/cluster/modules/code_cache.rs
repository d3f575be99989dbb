//! The compiled code in a data directory.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;

use crate::harness::{Cluster, Setup};

/// Starts the node, calls its module, and kills it.
async fn serve(cluster: &mut Cluster) {
    cluster.start_all();
    cluster.ready().await;
    cluster.balsa(&["put", "key", "value"]).await.ends(0);
    cluster.nodes[0].kill().await;
}

#[tokio::test]
async fn a_restart_compiles_again_only_if_the_kept_code_is_damaged() {
    let mut cluster = Cluster::stopped(Setup { replicas: 1, ..Setup::default() }).await;
    cluster.nodes[0].compile_alone();
    serve(&mut cluster).await;
    let mut files = fs::read_dir(cluster.nodes[0].data_dir.join("compiled")).unwrap();
    let path = files.next().unwrap().unwrap().path();
    let (file, good) = (File::open(&path).unwrap(), fs::read(&path).unwrap());
    assert_eq!(file.metadata().unwrap().mode() & 0o077, 0);

    serve(&mut cluster).await;
    assert_eq!(file.metadata().unwrap().nlink(), 1, "it was replaced");
    assert_eq!(fs::read_dir(path.parent().unwrap()).unwrap().count(), 1);

    let mut flipped = good.clone();
    flipped[good.len() / 4] ^= 1;
    fs::write(&path, flipped).unwrap();
    serve(&mut cluster).await;
    assert!(fs::read(&path).unwrap() == good);
    assert_eq!(cluster.nodes[0].log().matches("does not match its checksum").count(), 1);
}
