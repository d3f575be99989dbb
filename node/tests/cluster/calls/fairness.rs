//! Callers take turns before the log, and keep to the rates in `balsa.toml`.

use std::net::Ipv4Addr;

use balsa_client::Call;
use balsa_protocol::kvstore::PutRequest;
use futures::stream;
use prost::Message;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpSocket;
use tokio::task::JoinSet;

use crate::fixtures::hostile::ADD;
use crate::harness::{Cluster, Node, SLOW_ELECTIONS, Setup, until, until_at_once};

const SPIN: &str = "/hostile.v1.Hostile/Spin";
const PUT: &str = "/kvstore.v1.KvStore/Put";
const LOAD: &str = "/kvstore.v1.KvStore/Load";

/// The whole answer to an anonymous call from 127.0.0.`host`.
async fn post(host: u8, address: String, path: &str, body: &str) -> String {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind((Ipv4Addr::new(127, 0, 0, host), 0).into()).unwrap();
    let mut link = socket.connect(address.parse().unwrap()).await.unwrap();
    let request = format!(
        "POST {path} HTTP/1.0\r\nhost: localhost\r\ncontent-type: application/json\r\n\
         connect-timeout-ms: 120000\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    );
    link.write_all(request.as_bytes()).await.unwrap();
    let mut answer = String::new();
    link.read_to_string(&mut answer).await.unwrap();
    answer
}

fn header(answer: &str, name: &str) -> u64 {
    let value = answer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
    value.expect(answer).parse().unwrap()
}

async fn pending(node: &Node) -> Option<u64> {
    node.metric(r#"balsa_pending{queue="commands"}"#).await
}

#[tokio::test]
async fn other_callers_wait_behind_few_of_many_heavy_commands() {
    const HEAVY: u64 = 128;
    let (limits, raft) = ("command_fuel = 1000000000", Some(SLOW_ELECTIONS));
    let cluster = Cluster::start(Setup { hostile: true, limits, raft, ..Setup::default() }).await;
    let leader = &cluster.nodes[cluster.leader().await];
    let follower = &cluster.nodes[cluster.follower().await];
    let _job: JoinSet<_> = (0..HEAVY).map(|_| post(1, follower.address(), SPIN, "{}")).collect();
    let is_queued = async || pending(leader).await.filter(|count| *count > HEAVY / 2);
    until_at_once("the job's commands have reached the leader", is_queued).await;
    // Only its address tells the second from the job.
    for (node, path) in [(leader, ADD), (follower, SPIN)] {
        // A command may be late on its way to the leader, so the best of a few counts.
        let mut behind = Vec::new();
        while behind.last().is_none_or(|entries| *entries > 8) {
            assert!(behind.len() < 4, "{path} has waited behind {behind:?} entries");
            let applied = header(&post(3, leader.address(), ADD, "{}").await, "balsa-index");
            let index = header(&post(2, node.address(), path, "{}").await, "balsa-index");
            behind.push(index - applied - 1);
        }
        assert!(pending(leader).await > Some(8), "{path} has waited for the whole job");
    }
}

#[tokio::test]
async fn a_rate_holds_through_all_nodes_until_it_is_removed() {
    let setup = Setup { raft: Some(SLOW_ELECTIONS), ..Setup::default() };
    let cluster = Cluster::start(setup).await;
    let leader = &cluster.nodes[cluster.leader().await];
    let follower = &cluster.nodes[cluster.follower().await];
    // One of the refusals of puts that are sent at once.
    let refusal = async |count: usize, host: u8, node: &Node| {
        let put = |_| post(host, node.address(), PUT, r#"{"key": "YQ=="}"#);
        let answers = futures::future::join_all((0..count).map(put)).await;
        answers.into_iter().find(|answer| !answer.contains("200 OK"))
    };
    let security = "[[rate]]\nname = 'each'\nwho = ['*']\nmodule = 'kvstore-wasm'\n\
                    commands_per_second = 4\n\
                    [[rate]]\nname = 'job'\nwho = ['token:job']\ncommands_per_second = 1\n\
                    [[rate]]\nname = 'ledger'\nmodule = 'ledger'\ncommands_per_second = 1\n";
    cluster.configure(Setup { security, ..setup });
    for (node, other_host) in [(leader, 2), (follower, 3)] {
        let answer = until("a put is refused", async || refusal(16, 1, node).await).await;
        for text in [" 429 ", "OVERLOADED", r#"over the rate \"each\""#] {
            assert!(answer.contains(text), "{answer}");
        }
        assert_eq!(header(&answer, "retry-after"), 1);
        let retry_ms = header(&answer, "grpc-retry-pushback-ms");
        assert!(retry_ms <= 251 && answer.contains(&format!("in {retry_ms} ms")), "{answer}");
        assert_eq!(refusal(4, other_host, node).await, None);
    }

    let warns = |line: &str| line.contains("files: ") && line.contains("ledger");
    assert!(leader.log().lines().any(warns), "no such module is in the file");

    let refusals = async || leader.metric(r#"balsa_rate_refusals_total{rate="each"}"#).await;
    let before = refusals().await.unwrap();
    for _ in 0..4 {
        cluster.balsa(&["put", "a", "b"]).await.ends(0);
    }
    let after = refusals().await.unwrap();
    assert!(after - before <= 4, "each put waits as long as it is told");

    let put = PutRequest { key: "a".into(), ..PutRequest::default() }.encode_to_vec();
    let (client, call) = (follower.client(), Call::command(LOAD, ""));
    let puts = stream::iter(vec![bytes::Bytes::from(put); 5]);
    let mut responses = client.stream(&call, puts).await.unwrap();
    for _ in 0..5 {
        assert!(responses.next().await.unwrap().is_some());
    }
    assert_eq!(refusals().await, Some(after), "a stream waits instead");

    cluster.configure(setup);
    until("no put is refused", async || refusal(16, 1, leader).await.is_none().then_some(())).await;
}
