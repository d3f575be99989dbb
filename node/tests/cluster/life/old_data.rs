//! A cluster whose club was installed by 0.3.0. No binary that the tests have still writes such
//! entries, so a state machine applies them here, and the cluster is restored from its backup.

use std::fs::File;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use balsa_archive::{BackupHeader, Writer};
use balsa_engine::command::Outcome;
use balsa_engine::state_machine::StateMachine;
use balsa_engine::testing::harness::{
    alarm, apply, call, command_of_version, membership, open, outcome,
};
use balsa_engine::testing::sim_disk::SimDisk;
use balsa_engine::testing::{install, on_a_wasm_thread};
use balsa_protocol::admin::EditRowsRequest;
use balsa_protocol::command::{self as pb, command::Kind};
use balsa_protocol::ids::{ClusterId, ModuleHash};
use prost::Message;

use super::club;
use crate::backups::restores::restore;
use crate::harness::{Cluster, Setup};
use crate::members::joining::voters;

/// The last apply version whose new modules make idempotency keys from positions, and whose imports
/// record no migrations.
const OLD_VERSION: u32 = 11;

pub(super) async fn start_with_old_module(setup: Setup<'_>, wasm: &[u8]) -> Cluster {
    let mut cluster = Cluster::stopped(setup).await;
    let file = cluster.dir().join("old.backup");
    on_a_wasm_thread(|| write_backup(wasm, &file));
    restore(&cluster, &file).await.ends(0);

    cluster.start_all();
    cluster.ready().await;
    let names: Vec<_> = cluster.nodes.iter().map(|node| node.name.as_str()).collect();
    voters(&cluster, &names).await;
    cluster.balsa(&["effects", "resume"]).await.ends(0);
    cluster
}

/// Applies entries of [`OLD_VERSION`], which must succeed. Returns the last index.
fn enter(machine: &mut StateMachine, kinds: impl IntoIterator<Item = Kind>) -> u64 {
    for kind in kinds {
        let entry = command_of_version(OLD_VERSION, machine.progress().index() + 1, now_ms(), kind);
        let outcome = outcome(&apply(machine, &[entry]).unwrap()[0]);
        assert!(matches!(outcome, Outcome::Ok(_)), "{outcome:?}");
    }
    machine.progress().index()
}

fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as u64
}

fn write_backup(wasm: &[u8], file: &Path) {
    let mut machine = open(&SimDisk::default());
    apply(&mut machine, &[membership(1, &["balsa-0"])]).unwrap();
    enter(&mut machine, install("club", wasm, 0));
    assert!(!machine.reader().registry().row("club").unwrap().counts_equal_effects);

    let header = BackupHeader::new(ClusterId::random().to_string(), now_ms(), false);
    let mut backup = Writer::begin(File::create(file).unwrap(), "old.backup", header).unwrap();
    let mut reader = machine.reader().snapshot().unwrap().reader();
    while let Some(chunk) = reader.next_chunk().unwrap() {
        backup.write(&chunk).unwrap();
    }
    backup.finish().unwrap();
}

/// `balsa import` refuses to go on if the two lists of migrations differ.
#[test]
fn a_position_without_migrations_lacks_those_that_the_active_version_has_run_since() {
    let [_, euros, in_cents] = club::versions(club::FOR_HELD);
    on_a_wasm_thread(|| {
        let mut machine = open(&SimDisk::default());
        let generation = enter(&mut machine, install("club", &euros, 0));
        let members = vec![club::Member { mail: "ann".into(), ..club::Member::default() }];
        let put = club::Members { members, ..club::Members::default() }.encode_to_vec();
        enter(&mut machine, [call(&club::path("Put"), put.into(), "")]);

        let batch = pb::EditRows {
            module: "club".into(),
            module_hash: ModuleHash::of(&euros).0.to_vec().into(),
            import_id: "members.csv".into(),
            to: 1,
            ..pb::EditRows::default()
        };
        let request = EditRowsRequest {
            module: batch.module.clone(),
            import_id: batch.import_id.clone(),
            ..EditRowsRequest::default()
        };
        let describe = |machine: &StateMachine| {
            machine.reader().view().describe_import(&request).unwrap().unwrap()
        };

        enter(&mut machine, [Kind::EditRows(batch)]);
        let before = describe(&machine);
        assert_eq!((before.position, before.position_migrations), (1, None));

        enter(&mut machine, install("club", &in_cents, generation).chain([alarm("club")]));
        let after = describe(&machine);
        let has_cents = |all: Option<pb::Migrations>| all.unwrap().names.contains(&"cents".into());
        assert!(has_cents(after.schema.unwrap().migrations));
        assert!(!has_cents(after.position_migrations));
    });
}
