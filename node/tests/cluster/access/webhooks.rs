//! Webhooks for `modules/booking`, signed by the libraries of their makers.

use std::path::{Path, PathBuf};

use balsa_engine::clock::wall_clock_ms;
use balsa_engine::testing::module_wasm;
use serde_json::{Value, json};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::access::rules::allow;
use crate::fixtures::booking::{in_rust, in_typescript};
use crate::fixtures::operator::audit;
use crate::fixtures::python::{node_js, python};
use crate::harness::{Act, Cluster, File, Node, Setup, Target, balsa, run, until};
use crate::modules::side_by_side::serve;

const RECEIVE: &str = "/booking.v1.Events/Receive";
const OLD: &str = "whsec_b2xkLW9sZC1vbGQtb2xkLW9sZC1vbGQt";
const NEW: &str = "whsec_bmV3LW5ldy1uZXctbmV3LW5ldy1uZXct";

// Each prints the headers for a secret, a body and a time.
const STANDARD: &str = "
import sys, datetime, standardwebhooks
secret, body, time = sys.argv[1:]
at = datetime.datetime.fromtimestamp(int(time), datetime.timezone.utc)
print(f'webhook-id: msg_1\\nwebhook-timestamp: {time}')
print('webhook-signature: v1,b3RoZXI=', standardwebhooks.Webhook(secret).sign('msg_1', at, body))";
const STRIPE: &str = "
import sys, stripe
secret, body, time = sys.argv[1:]
header = stripe.WebhookSignature.generate_signature_header(body, secret, int(time))
print(f'Stripe-Signature: {header},v1=00,v0=00')";
const GITHUB: &str = "
import { sign } from '@octokit/webhooks-methods';
console.log('X-Hub-Signature-256:', await sign(process.argv[1], process.argv[2]));";

struct Shop {
    cluster: Cluster,
    python: PathBuf,
    /// `balsa.toml` without the webhook and its rule.
    toml: String,
    _payments: Target,
}

impl Shop {
    async fn start(replicas: u16, booking: Vec<u8>) -> Option<Self> {
        let python = python().filter(|python| node_js(python).is_some())?;
        let payments = Target::start(|_| Act::answer_with(202, &[], "")).await;
        let wasms = [("ledger", module_wasm("ledger")), ("booking", booking)];
        let files = wasms.each_ref().map(|(name, wasm)| File { name, wasm, allow_breaking: false });
        let setup = Setup { replicas, modules: Some(&files), ..Setup::default() };
        let mut cluster = Cluster::stopped(setup).await;
        let toml = format!(
            "{}config = {{ confirm_ms = 3600000 }}\n\
             [[target]]\nname = 'payments'\nmodules = ['booking']\nurl = '{}'\n{}{}",
            cluster.toml(setup),
            payments.url(),
            allow(&["*"], "booking.v1.Booking/*"),
            allow(&["*"], "ledger.v1.Ledger/*"),
        );
        cluster.put_all("balsa.toml", toml.as_bytes());
        cluster.start_all();
        serve(&cluster, &["booking", "ledger"]).await;
        cluster.ready().await;
        Some(Self { cluster, python, toml, _payments: payments })
    }

    fn configure(&self, tables: &str) {
        self.cluster.put_all("balsa.toml", format!("{}{tables}", self.toml).as_bytes());
    }

    async fn call(&self, method: &str, request: Value) -> Value {
        self.cluster.balsa(&["call", method, &request.to_string()]).await.json()
    }

    async fn sign(&self, scheme: &str, secret: &str, body: &str, ahead_seconds: i64) -> String {
        let (mut command, script) = match scheme {
            "standard" => (Command::new(&self.python), vec!["-c", STANDARD]),
            "stripe" => (Command::new(&self.python), vec!["-c", STRIPE]),
            _ => (node_js(&self.python).unwrap(), vec!["--input-type=module", "-e", GITHUB]),
        };
        let time = (wall_clock_ms() / 1000).saturating_add_signed(ahead_seconds);
        command.current_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join("../target/node"));
        command.args(script).args([secret, body, &time.to_string()]);
        run(command).await.ends(0)
    }

    /// The callers of all events in the log.
    async fn callers(&self) -> Vec<String> {
        let entries = audit(&self.cluster.nodes[self.cluster.leader().await]).await.into_iter();
        entries.filter(|entry| entry.method == RECEIVE).map(|entry| entry.caller).collect()
    }
}

fn webhook(scheme: &str) -> String {
    format!("[[webhook]]\nname = 'payments'\nscheme = '{scheme}'\nsecret_file = 'secret'\n")
}

/// Repeats a delivery until it has this status, and returns the answer.
async fn deliver(node: &Node, headers: &str, body: &str, status: u16) -> String {
    let request = format!(
        "POST {RECEIVE}?tenant=7&type=other HTTP/1.0\r\nhost: hooks.example.com\r\n\
         authorization: Basic dXNlcjpwYXNz\r\n{}content-type: application/json; charset=utf-8\r\n\
         content-length: {}\r\n\r\n{body}",
        headers.replace('\n', "\r\n"),
        body.len()
    );
    until(&format!("{request} gets {status}"), async || {
        let (mut stream, mut answer) = (TcpStream::connect(node.address()).await.ok()?, Vec::new());
        stream.write_all(request.as_bytes()).await.ok()?;
        stream.read_to_end(&mut answer).await.ok()?;
        let answer = String::from_utf8_lossy(&answer).into_owned();
        answer.starts_with(&format!("HTTP/1.0 {status}")).then_some(answer)
    })
    .await
}

#[tokio::test]
async fn each_scheme_confirms_a_payment_and_rotates_its_secret() {
    confirms_payments(in_rust()).await;
}

async fn confirms_payments(booking: Vec<u8>) {
    let Some(shop) = Shop::start(2, booking).await else { return };
    for name in ["box-office", "customers/ann"] {
        let account = json!({"name": name, "unit": "cent", "limits": {"least": -1500}});
        shop.call("Ledger/OpenAccount", account).await;
    }
    let node = &shop.cluster.nodes[shop.cluster.follower().await];
    for (seat, scheme) in (1..).zip(["standard", "stripe", "github"]) {
        shop.configure(&(webhook(scheme) + &allow(&["webhook:payments"], &RECEIVE[1..])));
        shop.cluster.put_all("secret", format!("{OLD}\r\n{NEW}\r\n").as_bytes());
        shop.call("Booking/Hold", json!({"seat": seat, "customer": "ann"})).await;
        let pay = json!({"seat": seat, "customer": "ann", "card": "slow"});
        let charge = &shop.call("Booking/Pay", pay).await["charge"];
        let data = json!({"id": charge, "seat": seat, "owner": {"name": "Zoë"}});
        let body = format!("{:#}\n", json!({"type": "charge.succeeded", "data": data, "v": 2}));
        let old = shop.sign(scheme, OLD, &body, 0).await;
        let new = shop.sign(scheme, NEW, &body, 0).await;
        deliver(node, &old, &body, 200).await;
        let seats = shop.call("Booking/GetSeats", json!({})).await;
        assert_eq!(seats["taken"][seat - 1_usize]["state"], "SOLD", "{scheme}");
        assert!(deliver(node, &new, &body, 200).await.contains("ignored"));
        if scheme == "standard" {
            let svix = new.replace("webhook-", "Svix-");
            deliver(node, &format!("webhook-id: unsigned\n{svix}"), &body, 200).await;
            deliver(node, &svix.replace("msg_1", "msg_2"), &body, 401).await;

            // A delivery that is known to have succeeded needs no stored response.
            let with_key = format!("idempotency-key: msg_1\n{new}");
            assert!(deliver(node, &with_key, &body, 200).await.contains("ignored"));
            let socket = node.socket().display().to_string();
            let drop = ["drop-responses", "--yes", "--socket", &socket];
            balsa(shop.cluster.dir(), &drop).await.ends(0);
            assert!(deliver(node, &with_key, &body, 200).await.ends_with("{}"));
        }

        assert!(deliver(node, &new, body.trim(), 401).await.contains("no signature matches"));
        assert!(deliver(node, "", &body, 401).await.contains("lacks the header"));
        let unfit = r#"{"data": 5}"#;
        deliver(node, &shop.sign(scheme, NEW, unfit, 0).await, unfit, 400).await;
        node.says(0, "an event does not fit its method").await;
        for ahead in [-900, 900].into_iter().filter(|_| scheme != "github") {
            let headers = shop.sign(scheme, NEW, &body, ahead).await;
            assert!(deliver(node, &headers, &body, 401).await.contains("this node's clock"));
        }
        shop.cluster.put_all("secret", NEW.as_bytes());
        deliver(node, &old, &body, 401).await;
        deliver(node, &new, &body, 200).await;
    }
    let mut callers = shop.callers().await;
    callers.dedup();
    assert_eq!(callers, ["webhook:payments"]);
    node.says(0, "no signature matches").await;
    assert!(!node.log().contains("whsec_"));
}

#[tokio::test]
async fn nothing_enters_the_log_without_a_secret_a_rule_and_a_signature() {
    refuses_events(in_rust()).await;
}

async fn refuses_events(booking: Vec<u8>) {
    let Some(shop) = Shop::start(1, booking).await else { return };
    let (node, signed) = (&shop.cluster.nodes[0], shop.sign("github", OLD, "{}", 0).await);
    let check = async || {
        let arguments = ["config", "check", node.config().to_str().unwrap()];
        let ran = balsa(shop.cluster.dir(), &arguments).await;
        ran.out + &ran.err
    };
    assert!(deliver(node, &signed, "{}", 503).await.contains("needs a [[webhook]]"));
    assert!(check().await.contains("there is no such [[webhook]]"));
    shop.configure(&webhook("github"));
    node.says(0, "its `secret_file` cannot be read").await;
    deliver(node, &signed, "{}", 503).await;
    shop.cluster.put_all("secret", OLD.as_bytes());
    assert!(deliver(node, &signed, "{}", 403).await.contains("webhook:payments may not call"));
    assert!(check().await.contains("no [[allow]] lets it"));
    assert_eq!(shop.callers().await.len(), 0);

    let open = allow(&["*"], "*");
    let valid = webhook("github") + &open;
    for (tables, secret) in [
        (valid.clone(), "\n"),
        (valid.clone(), "# the secret for payments"),
        (valid.clone() + &webhook("stripe"), OLD),
        (valid.replace("secret_file = 'secret'", &format!("secret = '{OLD}'")), OLD),
        (open, OLD),
    ] {
        for (tables, secret, status) in [(&valid, OLD, 200), (&tables, secret, 503)] {
            shop.configure(tables);
            shop.cluster.put_all("secret", secret.as_bytes());
            deliver(node, &signed, "{}", status).await;
            let before = shop.callers().await;
            let by_grpc = shop.cluster.balsa(&["call", "Events/Receive", "{}"]).await;
            assert!(by_grpc.err.contains("with a signed POST"), "{by_grpc:?}");
            assert!(node.post_json(RECEIVE, "{}").await.contains("webhook"));
            assert_eq!(shop.callers().await, before);
        }
    }
    assert!(!node.log().contains(OLD));
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn webhooks_in_typescript_confirm_payments_and_refuse_events() {
        let Some(booking) = in_typescript() else { return };
        confirms_payments(booking.clone()).await;
        refuses_events(booking).await;
    }
}
