//! A version that an operator has pushed over a file under 0.6.0 stays active after the upgrade.

use std::fs;

use super::data::Frozen;
use crate::backups::restores::restore;
use crate::fixtures::operator::{activated, decided, history_of};
use crate::harness::Setup;
use crate::modules::side_by_side::file;

const FIXTURE: &str = "43585580-files";
/// The release has activated the first module's file, and rejected the second one's.
const MODULES: [&str; 2] = ["kvstore-wasm", "shop"];

/// Starts the node with the files that it had, and then changes one after the other.
async fn assert_pushes_stay_until_files_change(mut frozen: Frozen) {
    let dir = frozen.cluster.dir().to_owned();
    let read = |name, extension| fs::read(dir.join(format!("{name}.{extension}"))).unwrap();
    let codes = MODULES.map(|name| read(name, "wasm"));
    let files = [0, 1].map(|at| file(MODULES[at], &codes[at]));
    let modules = Some(&files[..]);
    frozen.cluster.configure(Setup { replicas: 1, modules, clocks: true, ..Setup::default() });
    frozen.start().await;

    for name in MODULES {
        let pushed = read(name, "pushed");
        let push = decided(&frozen.cluster, name, &pushed, 0).await;
        activated(&push);

        // An empty custom section gives the module another hash.
        let code = [&pushed[..], b"\0\x05\x04next"].concat();
        fs::write(dir.join("draft"), &code).unwrap();
        fs::rename(dir.join("draft"), dir.join(format!("{name}.wasm"))).unwrap();
        let next = decided(&frozen.cluster, name, &code, push.index).await;
        activated(&next);

        let history = history_of(&frozen.cluster, name).await;
        let mut between =
            history.iter().filter(|row| (push.index..next.index).contains(&row.index));
        assert!(between.all(|row| row.hash == push.hash), "{history:#?}");
    }
    frozen.assert_goes_on().await;
}

#[tokio::test]
async fn pushes_over_files_outlast_the_upgrade() {
    let mut frozen = Frozen::unpack(FIXTURE, 1).await;
    frozen.take_old_addresses().await;
    assert_pushes_stay_until_files_change(frozen).await;
}

#[tokio::test]
async fn pushes_over_files_outlast_a_restore() {
    let frozen = Frozen::unpack(FIXTURE, 1).await;
    let cluster = &frozen.cluster;
    cluster.nodes[0].lose_volume();
    restore(cluster, &cluster.dir().join("state.backup")).await.ends(0);
    assert_pushes_stay_until_files_change(frozen).await;
}
