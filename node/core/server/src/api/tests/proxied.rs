//! Streams through a real nginx.

use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use balsa_replica::stream::Sender;
use bytes::Bytes;
use hyper::body::Incoming;
use tempfile::TempDir;
use tokio::net::UnixStream;
use tokio::process::{Child, Command};

use super::fake::{Fake, STREAM, TEST, WATCH};
use super::plain::until_it_has;
use super::web::{Headers, JSON, send_over, text};
use super::{Server, TIMEOUT, framed, soon};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../..");
const LINES: Headers<'_> = JSON;
const EVENTS: Headers<'_> = &[JSON[0], ("accept", "text/event-stream")];
const CONNECT: Headers<'_> = &[("content-type", "application/connect+json")];
const GRPC_WEB: Headers<'_> = &[("content-type", "application/grpc-web+json")];

/// Nothing but `proxy_pass`.
const DEFAULTS: &str = "server { listen 8080; location / { proxy_pass http://127.0.0.1:6000; } }";

/// The configuration in `docs/operating/hosts.md`.
fn documented() -> String {
    let page = std::fs::read_to_string(format!("{ROOT}/docs/operating/hosts.md")).unwrap();
    page.split_once("```nginx\n").unwrap().1.split_once("```").unwrap().0.to_owned()
}

struct Proxied {
    server: Server,
    nginx: Child,
    dir: TempDir,
}

impl Proxied {
    async fn start(config: &str) -> Option<Self> {
        let program = Path::new(ROOT).join("target/nginx/nginx");
        if !program.exists() {
            balsa_skip::skipped("nginx");
            return None;
        }
        let server = Server::start(Fake::serving(&[&TEST, &STREAM])).await;
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("socket");
        let mut config =
            config.replace("listen 8080", &format!("listen unix:{}", socket.display()));
        for node in ["127.0.0.1:6000;", "127.0.0.1:6100;", "127.0.0.1:6200;"] {
            config = config.replace(node, &format!("{};", server.addr));
        }
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = kinds.map(|kind| format!("{kind}_temp_path {kind};")).concat();
        let config = format!(
            "daemon off; master_process off; pid pid; error_log stderr; events {{}}
            http {{ access_log off; {paths} {config} }}"
        );
        std::fs::write(dir.path().join("nginx.conf"), config).unwrap();
        let mut nginx = Command::new(program);
        nginx.args(["-e", "stderr", "-c", "nginx.conf", "-p"]).arg(dir.path());
        Some(Self { server, nginx: nginx.kill_on_drop(true).spawn().unwrap(), dir })
    }

    /// A stream whose first message has arrived.
    async fn watch(&mut self, headers: Headers<'_>) -> (Arc<Sender>, Incoming) {
        let stream = soon(async {
            loop {
                assert_eq!(self.nginx.try_wait().unwrap(), None, "nginx has ended");
                match UnixStream::connect(self.dir.path().join("socket")).await {
                    Ok(stream) => return stream,
                    Err(_) => tokio::task::yield_now().await,
                }
            }
        });
        let body = if headers[0] == JSON[0] { Bytes::new() } else { framed(b"{}") };
        let response = send_over(stream.await, "POST", WATCH, headers, body);
        let (response, sender) = tokio::join!(response, async {
            let sender = self.server.fake.next_stream().await;
            say(&sender, "first");
            sender
        });
        let mut body = response.into_body();
        until_it_has(&mut body, "first").await;
        (sender, body)
    }
}

fn say(sender: &Sender, word: &str) {
    sender.send(text(word).into(), Instant::now() + TIMEOUT).unwrap();
}

#[tokio::test]
async fn nginx_passes_on_each_message_at_once() {
    for config in [DEFAULTS, &documented()] {
        let Some(mut proxied) = Proxied::start(config).await else { return };
        for headers in [LINES, EVENTS, CONNECT, GRPC_WEB] {
            let (sender, mut body) = proxied.watch(headers).await;
            say(&sender, "second");
            until_it_has(&mut body, "second").await;
        }
    }
}

mod long {
    use std::time::Duration;

    use http_body_util::BodyExt;

    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn nginx_does_not_cut_quiet_streams() {
        let Some(mut plain) = Proxied::start(DEFAULTS).await else { return };
        let Some(mut tuned) = Proxied::start(&documented()).await else { return };
        let streams = [
            plain.watch(LINES).await,
            plain.watch(EVENTS).await,
            tuned.watch(CONNECT).await,
            tuned.watch(GRPC_WEB).await,
        ];
        // This one has no filler. So when it is cut, the others are past nginx's default timeout.
        let (_sender, unprotected) = plain.watch(CONNECT).await;
        let cut = tokio::time::timeout(Duration::from_secs(120), unprotected.collect());
        drop(cut.await.expect("nginx cuts it"));
        for (sender, mut body) in streams {
            say(&sender, "second");
            until_it_has(&mut body, "second").await;
        }
    }
}
