//! Leaders of the release and of this version take turns at one archive.

use balsa_client::Read;
use balsa_protocol::kvstore::{GetRequest, GetResponse};
use prost::Message;

use super::traffic::{GET, PUT, put};
use super::{Release, balsa_at, current};
use crate::harness::{Setup, until};

#[tokio::test]
async fn both_versions_continue_verify_and_restore_what_the_other_has_archived() {
    let Some(release) = Release::newest() else { return };
    let setup =
        Setup { replicas: 1, security: "[archive]\nurl = \"archive\"\n", ..Setup::default() };
    let mut cluster = release.cluster(setup).await;
    let (dir, binaries) = (cluster.dir().to_owned(), [&release.binary, current()]);
    let node = &mut cluster.nodes[0];
    for (turn, binary) in binaries.repeat(2).into_iter().enumerate() {
        node.program = Some(binary.into());
        node.start();
        let has_backup = async || node.own_status().await?.archive.filter(|it| it.backup_ms > 0);
        until("it has a backup", has_backup).await;
        let request = put("turn", turn.to_string()).encode_to_vec();
        let index = node.client().command(PUT, request).await.unwrap().index;
        let version = node.tells_status().await.apply_version;
        assert!(node.terminate().await.success());
        node.environment = vec![("BALSA_HOLD_APPLY_VERSION", version.to_string())];

        for reader in binaries {
            let verify = ["backup", "verify", "archive", "--deep", "--max-age", "1m", "-o", "json"];
            let verified = balsa_at(reader, &dir, &verify).await.json();
            let [history] = &verified["contents"].as_array().unwrap()[..] else {
                panic!("turn {turn} has left a gap: {verified}")
            };
            assert!(history["index"].as_u64() >= index, "turn {turn}: {verified}");
        }
    }

    node.environment.clear();
    for binary in binaries {
        node.lose_volume();
        let restore = ["restore", "archive", "--config", "balsa.toml", "--name", "balsa-0"];
        balsa_at(binary, &dir, &restore).await.ends(0);
        node.program = Some(binary.into());
        // It must not add a history of its own.
        node.environment = vec![("BALSA_ARCHIVE__URL", dir.join("other").display().to_string())];
        node.start();
        let request = GetRequest { key: "turn".into() }.encode_to_vec();
        let read = node.client().query(GET, request, Read::Linearizable).await.unwrap();
        assert_eq!(GetResponse::decode(read.message).unwrap().kv.unwrap().value, "3");
        node.kill().await;
    }
}
