//! `Operator/EditRows`, on the built-in store.

use balsa_client::{Client, Read};
use balsa_protocol::LIVE_WATCH;
use balsa_protocol::admin::EditRowsRequest;
use balsa_protocol::admin::edit_failure::Kind;
use balsa_protocol::kvstore::{GetRequest, GetResponse};
use balsa_protocol::limits::{EDIT_BYTES_MAX, VALUE_BYTES_MAX};
use balsa_protocol::live::{Query, WatchRequest, WatchResponse, update};
use balsa_sdk::abi::{Edit, RowEdit};
use prost::Message;

use crate::harness::{Cluster, SLOW_ELECTIONS, Setup};

/// An edit that inserts these keys and values.
pub(crate) async fn inserts(operator: &Client, rows: &[[&str; 2]]) -> EditRowsRequest {
    let row = |[key, value]: &[&str; 2]| RowEdit {
        key: format!("k{key}").into(),
        value: Some(format!("\x01\0\0\0{value}").into()),
        ..RowEdit::default()
    };
    EditRowsRequest {
        module: "kvstore-wasm".into(),
        module_hash: operator.module_schema("kvstore-wasm").await.unwrap().hash,
        edit: Edit { rows: rows.iter().map(row).collect() }.encode_to_vec().into(),
        ..EditRowsRequest::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_edit_through_a_follower_wakes_live_queries_and_outlasts_its_leader() {
    // An election would end the live query.
    let setup = Setup { raft: Some(SLOW_ELECTIONS), ..Setup::default() };
    let mut cluster = Cluster::start(setup).await;
    let leader = cluster.leader().await;
    let follower = &cluster.nodes[(leader + 1) % 3];
    let operator = follower.socket_client();
    let request = GetRequest { key: "fruit".into() }.encode_to_vec().into();
    let query = Query { method: "/kvstore.v1.KvStore/Get".into(), request, ..Query::default() };
    let watch = WatchRequest { queries: vec![query] }.encode_to_vec();
    let client = follower.client();
    let mut live = client.query_stream(LIVE_WATCH, watch, Read::Linearizable).await.unwrap();
    live.next().await.unwrap().unwrap();

    let large = "x".repeat(VALUE_BYTES_MAX);
    let first = EditRowsRequest {
        import_id: "file".into(),
        to: 2,
        request_id: 1,
        edited_by: "someone else".into(),
        ..inserts(&operator, &[["fruit", "fig"], ["large", &large]]).await
    };
    let done = operator.edit_rows(&first).await.unwrap();
    assert_eq!((done.failure, done.changed, done.position), (None, 2, 2));
    assert!(done.fuel > 0);
    let woken = WatchResponse::decode(live.next().await.unwrap().unwrap()).unwrap();
    let Some(update::Result::Response(got)) = &woken.updates[0].result else { panic!("{woken:?}") };
    assert_eq!(GetResponse::decode(&got[..]).unwrap().kv.unwrap().value, "fig");
    let audit = cluster.balsa(&["audit"]).await.ends(0);
    assert!(audit.contains("  operator  edit_rows  kvstore-wasm  import 2\n"), "{audit}");

    cluster.lead((leader + 2) % 3).await;
    cluster.nodes[leader].kill().await;
    let retried = operator.edit_rows(&first).await.unwrap();
    assert_eq!((retried.index, retried.changed), (done.index, 2));
    let conflict = inserts(&operator, &[["tree", "oak"], ["fruit", "plum"]]).await.edit;
    for (from, edit, kind, row) in [
        (0, conflict.clone(), Kind::OtherPosition, None),
        (2, conflict, Kind::Conflict, Some(1)),
        (2, vec![0; EDIT_BYTES_MAX].into(), Kind::Refused, None),
        (2, vec![0; EDIT_BYTES_MAX + 1].into(), Kind::TooLarge, None),
    ] {
        let next = EditRowsRequest { from, to: 4, edit, request_id: 0, ..first.clone() };
        let failed = operator.edit_rows(&next).await.unwrap();
        let failure = failed.failure.unwrap();
        assert_eq!((failure.kind(), failure.row, failed.position), (kind, row, 2), "{failure:?}");
    }
    for (invalid, why) in [
        (EditRowsRequest { module: "other".into(), ..first.clone() }, "no active module"),
        (EditRowsRequest { module_hash: "".into(), ..first.clone() }, "`module_hash`"),
        (EditRowsRequest { import_id: "".into(), ..first.clone() }, "need an `import_id`"),
        (EditRowsRequest { import_id: vec![0; 33].into(), ..first }, "more than 32 bytes"),
    ] {
        let error = operator.edit_rows(&invalid).await.unwrap_err().to_string();
        assert!(error.contains(why), "{error}");
    }
    cluster.nodes[leader].start();
    cluster.ready().await;
    cluster.balsa(&["get", "tree"]).await.ends(1);
    cluster.assert_same_state().await;
}
