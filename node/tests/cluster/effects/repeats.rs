//! No target acts twice: not another cluster, nor one that forgets keys or has none.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use balsa_engine::testing::courier::{self, Answer, Effect, effect};
use balsa_sdk::abi::Header;
use prost::Message;
use rustix::process::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, copy_bidirectional};
use tokio::net::{TcpListener, TcpSocket, TcpStream};

use crate::effects::operators::{answer, send};
use crate::harness::{Act, Cluster, File, Setup, Target, until};

/// The courier `shop`, and a target `t` with these `settings`.
async fn start(setup: Setup<'_>, url: &str, settings: &str, beside: Option<&Cluster>) -> Cluster {
    let wasm = &courier::wasm("shop", "0.1.0");
    let files = [File { name: "shop", wasm, allow_breaking: false }];
    let security = &format!("[[target]]\nname = 't'\nmodules = ['*']\nurl = {url:?}\n{settings}\n");
    let setup = Setup { security, modules: Some(&files), ..setup };
    let mut cluster = match beside {
        Some(other) => other.beside(setup),
        None => Cluster::stopped(setup).await,
    };
    cluster.start_all();
    cluster.ready().await;
    for node in &cluster.nodes {
        until("the module and the target are in force", async || {
            let (own, status) = (node.own_status().await?, node.status().await?);
            (own.modules.len() == 1 && status.targets.len() == 1).then_some(())
        })
        .await;
    }
    cluster
}

fn alone() -> Setup<'static> {
    Setup { replicas: 1, ..Setup::default() }
}

async fn outcome(cluster: &Cluster, key: &String) -> Answer {
    until("its handler runs", async || Some(answer(cluster, key).await).filter(|it| it.key == *key))
        .await
}

async fn gets(target: &Target, requests: usize) {
    until("requests arrive", async || (target.received().len() >= requests).then_some(())).await;
}

async fn lists(cluster: &Cluster, state: &str, text: &str) {
    let list = async || cluster.balsa(&["effects", "list", "--state", state]).await.out;
    until(text, async || list().await.contains(text).then_some(())).await;
}

async fn crash(cluster: &mut Cluster) {
    cluster.nodes[0].kill().await;
    cluster.nodes[0].start();
    cluster.ready().await;
}

/// The URL of a link to `address`. Its connections lose all answers, until it is mended.
async fn link(address: String, is_mended: Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut near, _)) = listener.accept().await {
            let mut far = TcpStream::connect(&address).await.unwrap();
            if is_mended.load(Ordering::Relaxed) {
                tokio::spawn(async move { copy_bidirectional(&mut near, &mut far).await });
            } else {
                tokio::spawn(async move { copy(&mut near, &mut far).await });
            }
        }
    });
    url
}

#[tokio::test]
async fn another_cluster_that_has_lost_the_response_does_not_apply_an_effect_again() {
    // Each command that the far cluster applies leaves an effect there.
    let mail = Target::start(|_| Act::Hang).await;
    let far = start(alone(), mail.url(), "", None).await;
    let is_mended = Arc::new(AtomicBool::new(false));
    let url = link(far.nodes[0].address(), is_mended.clone()).await;
    let near = start(alone(), &url, "", Some(&far)).await;
    let (path, body) = (courier::path("shop", "Send"), effect("t", "").encode_to_vec().into());
    let call = Effect { path, body, ..effect("t", "store") };
    let headers = vec![Header { name: "content-type".into(), value: "application/proto".into() }];
    let grpc = Effect { method: "GRPC".into(), ..call.clone() };
    let keys = [send(&near, grpc.clone()).await, send(&near, Effect { headers, ..call }).await];
    send(&near, Effect { handler: String::new(), ..grpc.clone() }).await;
    gets(&mail, 3).await;
    near.balsa(&["effects", "pause"]).await.ends(0);
    far.balsa(&["drop-responses", "--yes"]).await.ends(0);
    is_mended.store(true, Ordering::Relaxed);
    near.balsa(&["effects", "resume"]).await.ends(0);
    for key in &keys {
        let told = outcome(&near, key).await;
        assert!(told.reason.contains("KEY_FORGOTTEN") && !told.is_certain, "{told:?}");
    }
    // Without a handler, the news of the success is enough.
    let left = async || Some(near.status().await.targets.remove(0)).filter(|it| it.waiting == 0);
    let left = until("no effect waits", left).await;
    assert_eq!((left.failed, left.unknown), (2, 2));
    assert_eq!(far.status().await.targets[0].waiting, 3);
    let told = outcome(&near, &send(&near, grpc).await).await;
    assert_eq!((told.response.unwrap().status, told.is_certain), (0, true));
}

#[tokio::test]
async fn another_cluster_refuses_an_effect_whose_key_it_does_not_get() {
    let (_port, nowhere) = closed_port();
    let far = start(alone(), &nowhere, "", None).await;
    let url = format!("http://{}", far.nodes[0].address());
    let near = start(alone(), &url, "key_header = 'x-request-id'", Some(&far)).await;
    let (path, body) = (courier::path("shop", "Send"), effect("t", "").encode_to_vec().into());
    let call = Effect { method: "GRPC".into(), path, body, ..effect("t", "store") };
    let told = outcome(&near, &send(&near, call).await).await.response.unwrap();
    assert!(String::from_utf8_lossy(&told.body).contains("`key_header`"), "{told:?}");
    assert_eq!(far.status().await.targets[0].waiting, 0);
}

#[tokio::test]
async fn what_may_have_arrived_is_not_repeated_after_a_crash_or_without_a_confirmation() {
    // No second attempt would end within this lifetime.
    for (name, value) in [("at_most_once", "true"), ("key_lifetime_ms", "600001")] {
        let mail = Target::start(|_| Act::answer(404, "")).await;
        let settings = format!("timeout_ms = 600000\n{name} = {value}");
        let mut cluster = start(alone(), mail.url(), &settings, None).await;
        let refused = send(&cluster, effect("t", "")).await;
        lists(&cluster, "failed", "status 404").await;
        mail.script(|_| Act::Close);
        // The first retry follows a refusal, and the later ones a lost answer.
        cluster.balsa(&["effects", "retry", &refused]).await.ends(0);
        lists(&cluster, "failed", &format!("({name}): ")).await;
        cluster.balsa(&["effects", "retry", "--state", "failed", "--yes"]).await.ends(0);
        lists(&cluster, "failed", &format!("({name})")).await;
        let unconfirmed = cluster.balsa(&["effects", "retry", &refused]).await;
        assert!(unconfirmed.code == 5 && unconfirmed.err.contains("--yes"), "{unconfirmed:?}");
        assert_eq!(mail.received().len(), 2);

        mail.script(|_| Act::answer(200, ""));
        cluster.balsa(&["effects", "retry", &refused, "--yes"]).await.ends(0);
        gets(&mail, 3).await;
        mail.script(|_| Act::Hang);
        let key = send(&cluster, effect("t", "store")).await;
        gets(&mail, 4).await;
        crash(&mut cluster).await;
        let told = outcome(&cluster, &key).await;
        assert!(told.reason.contains(name) && !told.is_certain, "{told:?}");
        assert_eq!(mail.received().len(), 4);
    }
}

/// A port that refuses connections until it listens, and its URL.
fn closed_port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let url = format!("http://{}", socket.local_addr().unwrap());
    (socket, url)
}

async fn next_request(listener: &TcpListener) -> TcpStream {
    let (mut stream, mut bytes) = (listener.accept().await.unwrap().0, Vec::new());
    while !bytes.ends_with(b"{}") {
        bytes.push(stream.read_u8().await.unwrap());
    }
    stream
}

const NO_CONTENT: &[u8] = b"HTTP/1.1 204 \r\nconnection: close\r\n\r\n";

#[tokio::test]
async fn an_intent_that_got_no_connection_leaves_the_effect_to_the_next_leader() {
    let (port, url) = closed_port();
    let mut cluster = start(alone(), &url, "at_most_once = true", None).await;
    let key = send(&cluster, effect("t", "store")).await;
    lists(&cluster, "waiting", "cannot connect").await;
    cluster.nodes[0].terminate().await;
    let listener = port.listen(1).unwrap();
    tokio::spawn(async move { next_request(&listener).await.write_all(NO_CONTENT).await });
    cluster.nodes[0].start();
    cluster.ready().await;
    let told = outcome(&cluster, &key).await;
    assert!(told.response.is_some() && told.is_certain, "{told:?}");
}

#[tokio::test]
async fn a_handler_learns_whether_another_attempt_may_have_arrived() {
    let mail = Target::start(|it| match (&*it.path, it.attempt) {
        ("/lost", 1) => Act::Close,
        ("/inherited", 1) => Act::Hang,
        _ => Act::answer(404, ""),
    })
    .await;
    let mut cluster = start(alone(), mail.url(), "key_lifetime_ms = 3600000", None).await;
    for (path, is_certain) in [("/inherited", false), ("/lost", false), ("/first", true)] {
        let key = send(&cluster, Effect { path: path.into(), ..effect("t", "store") }).await;
        if path == "/inherited" {
            gets(&mail, 1).await;
            crash(&mut cluster).await;
        }
        let told = outcome(&cluster, &key).await;
        assert_eq!((told.response.unwrap().status, told.is_certain), (404, is_certain), "{path}");
    }
    for status in [303, 499] {
        mail.script(move |_| Act::answer(status, ""));
        let told = outcome(&cluster, &send(&cluster, effect("t", "store")).await).await;
        assert_eq!((told.response.unwrap().status, told.is_certain), (u32::from(status), false));
    }
    let (_port, url) = closed_port();
    let cluster = start(alone(), &url, "give_up_after_ms = 0", Some(&cluster)).await;
    let told = outcome(&cluster, &send(&cluster, effect("t", "store")).await).await;
    assert!(told.response.is_none() && told.is_certain, "{told:?}");
}

#[tokio::test]
async fn a_planned_hand_over_waits_for_answers_but_not_for_ever() {
    let (port, url) = closed_port();
    let listener = port.listen(9).unwrap();
    let cluster = start(Setup::default(), &url, "timeout_ms = 600000", None).await;
    for (is_stop, is_answered) in [(false, true), (false, false), (true, true)] {
        let key = send(&cluster, effect("t", "store")).await;
        let mut request = next_request(&listener).await;
        let leader = &cluster.nodes[cluster.leader().await];
        let said = leader.log().len();
        let step = async {
            if is_stop {
                leader.signal(Signal::TERM);
            } else {
                cluster.balsa(&["member", "transfer-leader"]).await.ends(0);
            }
        };
        let target = async {
            leader.says(said, "waiting for the effects under way").await;
            if !is_answered {
                request = next_request(&listener).await;
            } else {
                // A slow target, beyond the usual timeout of an operator's command.
                let waits = async || !leader.log()[said..].contains("from this node");
                crate::harness::stays("it waits", std::time::Duration::from_secs(11), waits).await;
            }
            request.write_all(NO_CONTENT).await.unwrap();
        };
        tokio::join!(step, target);
        assert_eq!(outcome(&cluster, &key).await.is_certain, is_answered);
    }
}
