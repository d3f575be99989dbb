//! What a leader makes of the modules in its files.

use balsa_protocol::admin::ModuleSpec;
use balsa_protocol::command::Refuse;
use balsa_protocol::command::command::Kind;

use super::*;
use crate::desired::{Held, spec_hash};
use crate::service::Audience;

/// A leader without background work, whose files have another version of its module `tape`.
async fn with_new_file(allow_breaking: bool) -> (Replica, ModuleSpec, TempDir) {
    let held = Held::of(tape("Tape", "new").into());
    let hash = held.hash.0.to_vec().into();
    let mut spec = ModuleSpec { name: "tape".into(), hash, allow_breaking, ..Default::default() };
    spec.spec_hash = spec_hash(&spec);
    let mut files = FileState::new(tracing::Level::INFO);
    files.desired.hash = vec![7_u8; 32].into();
    files.desired.modules.push(spec.clone());
    files.modules.push(held);
    let (_, files) = watch::channel(Arc::new(files));
    let dir = tempfile::tempdir().unwrap();
    let node = Replica::open(config(dir.path().into()), files, &Fatal::default()).await.unwrap();
    lead_alone(&node.0.base, &node.0.writes).await;
    (node, spec, dir)
}

#[tokio::test]
async fn a_version_that_only_an_earlier_release_refuses_becomes_active() {
    let (node, spec, _dir) = with_new_file(false).await;
    let applied = &node.0.base.applied;
    let active = || applied.view().registry().row("tape").unwrap().clone();
    let refuse = Refuse {
        name: spec.name,
        expected_generation: active().generation,
        hash: spec.hash.clone(),
        version: "0.1.0".into(),
        reason: "it would break clients".into(),
        decides: spec.spec_hash,
        ..Refuse::default()
    };
    let deadline = Instant::now() + Duration::from_secs(20);
    node.0.writes.propose(None, Kind::Refuse(refuse), deadline).await.unwrap();
    until(|| applied.view().decisions().unwrap().get("tape").is_some_and(|it| it.refused)).await;
    node.0.health.start(&node.0.base);
    node.0.writes.start(&node.0.base.fatal);
    node.0.seat.start(&node.0.base.fatal);
    until(|| active().hash == spec.hash).await;
}

#[tokio::test]
async fn the_status_warns_while_the_files_accept_all_objections() {
    for allow_breaking in [false, true] {
        let (node, _, _dir) = with_new_file(allow_breaking).await;
        let warnings = node.0.report.cluster_status(Audience::Operators).warnings.concat();
        assert_eq!(warnings.contains("tape: `allow_breaking`"), allow_breaking, "{warnings}");
    }
}
