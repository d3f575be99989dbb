//! A connection survives a bulk load. If a node does close one, its log says why.

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::harness::{Cluster, Setup};

#[tokio::test]
async fn a_node_logs_why_it_closes_a_connection() {
    const START: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
    const HEADERS: &[u8] = b"\0\0\x03\x01\x04\0\0\0\x01\x83\x86\x84";
    const EMPTY_DATA: &[u8] = b"\0\0\0\0\0\0\0\0\x01";
    let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
    let node = &cluster.nodes[0];

    for (bytes, why) in [
        ([START, HEADERS, &EMPTY_DATA.repeat(200)].concat(), "ENHANCE_YOUR_CALM"),
        (b"no request\r\n\r\n".to_vec(), "its request is not valid HTTP"),
    ] {
        let mut socket = TcpStream::connect(node.address()).await.unwrap();
        socket.write_all(&bytes).await.unwrap();
        socket.read_to_end(&mut Vec::new()).await.unwrap();
        drop(socket);
        node.says(0, why).await;
    }
}

mod long {
    use crate::fixtures::recipes::{Language, Recipes, Target};
    use crate::harness::{Cluster, DEFAULT_TIMINGS, Setup};

    const COMMANDS: usize = 100_000;

    /// Sends [`COMMANDS`] small puts, once for each number of `streams`. In a cluster of several
    /// nodes, a follower gets them.
    async fn load(language: Language, replicas: u16, streams: &[usize]) {
        let setup = Setup { replicas, raft: Some(DEFAULT_TIMINGS), ..Setup::default() };
        let cluster = Cluster::start(setup).await;
        let at = if replicas > 1 { cluster.follower().await } else { 0 };
        let target = Target::List(vec![cluster.nodes[at].address().parse().unwrap()]);
        let Some(recipes) = Recipes::new(cluster.dir().to_owned(), target) else { return };

        recipes.build(language).await;
        for streams in streams {
            recipes.bulk_load(language, *streams, COMMANDS / streams).await;
        }
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn go_loads_small_commands_on_one_stream_and_on_eight() {
        load(Language::Go, 1, &[1, 8]).await;
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn node_js_loads_small_commands_on_one_stream_and_on_eight() {
        load(Language::NodeJs, 1, &[1, 8]).await;
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn python_loads_small_commands_on_one_stream_and_on_eight() {
        load(Language::Python, 1, &[1, 8]).await;
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn a_follower_forwards_small_commands_of_many_streams() {
        load(Language::Go, 3, &[40]).await;
    }
}
