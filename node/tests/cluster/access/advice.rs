//! The advice of errors about ports and TLS works when it is followed.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use crate::harness::{balsa, end_with_this_process, free_ports, program, reserve, until};

/// The words that follow `pass ` in an error, beginning with `flag`.
fn advised<'a>(error: &'a str, flag: &str, count: usize) -> Vec<&'a str> {
    let at = error.find(&format!("pass {flag} ")).unwrap_or_else(|| panic!("no {flag}: {error}"));
    error[at..].split_whitespace().skip(1).take(count).map(|it| it.trim_end_matches(',')).collect()
}

async fn rows(dir: &Path, flags: &[&[&str]]) -> crate::harness::Ran {
    balsa(dir, &[&flags.concat()[..], &["module", "rows", "kvstore-wasm"]].concat()).await
}

#[tokio::test]
async fn an_operator_with_the_endpoint_of_balsa_up_is_led_to_its_rows() {
    let (home, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let (home, elsewhere) = (home.path(), elsewhere.path());
    let port =
        std::iter::repeat_with(|| free_ports(2)).take(100).find(|port| reserve(port + 80)).unwrap();
    let mut up = program();
    up.args(["up", "--nodes", "1", "--port", &port.to_string()]).current_dir(home);
    up.stdin(Stdio::null()).stdout(File::create(home.join("out")).unwrap()).kill_on_drop(true);
    end_with_this_process(&mut up);
    let _up = up.spawn().unwrap();
    until("the cluster is ready", async || {
        fs::read_to_string(home.join("out")).unwrap().contains(" put hello world\n").then_some(())
    })
    .await;
    let address = format!("127.0.0.1:{port}");
    let endpoints = ["--endpoints", &address];
    balsa(home, &["put", "k", "v"]).await.ends(0);

    // Beside the cluster, the error has the socket.
    let refused = rows(home, &[&endpoints]).await;
    assert!(refused.code == 2 && !refused.err.contains("https://"), "{refused:?}");
    rows(home, &[&endpoints, &advised(&refused.err, "--socket", 2)]).await.ends(0);

    // Elsewhere, it has the peer port, and the flags for a certificate.
    let ca = home.join(".balsa/tls");
    balsa(home, &["cert", "client", "NAME", "--dir", ca.to_str().unwrap()]).await.ends(0);
    for file in ["ca.crt", "NAME.crt", "NAME.key"] {
        fs::copy(ca.join(file), elsewhere.join(file)).unwrap();
    }
    let refused = rows(elsewhere, &[&endpoints]).await;
    let flags = advised(&refused.err, "--peers", 8);
    let unlisted = rows(elsewhere, &[&flags]).await;
    assert!(unlisted.err.contains("the first rule also closes the cluster"), "{unlisted:?}");

    let config = home.join(".balsa/balsa.toml");
    let rule = "[[allow]]\nwho = [\"cert:NAME\"]\noperate = [\"*\"]\n";
    fs::write(&config, fs::read_to_string(&config).unwrap() + rule).unwrap();
    until("the rule applies", async || {
        (rows(elsewhere, &[&endpoints, &flags]).await.code == 0).then_some(())
    })
    .await;

    // Each part of those flags alone is told what it lacks.
    let (peers, ca, certificate) = (&flags[..2], &flags[2..4], &flags[4..]);
    let http = format!("127.0.0.1:{}", port + 80);
    for (given, hint) in [
        (vec![peers], "--socket PATH instead of --peers"),
        (vec![peers, ca], "--cert NAME.crt"),
        (vec![&endpoints, ca, certificate, &["--timeout=1s"]], "pass them as --peers"),
        (vec![&["--peers", &address]], "`balsa member list --endpoints HOST:PORT`"),
        (vec![&["--peers", &address, "--timeout=1s"], ca], "that may be a client port"),
        (vec![&["--endpoints", &http, "--timeout=1s"]], "may be a node's HTTP port"),
    ] {
        let failed = rows(elsewhere, &given).await;
        assert!(failed.code != 0 && failed.err.contains(hint), "{given:?}: {failed:?}");
    }
    let members = balsa(elsewhere, &["member", "list", "--endpoints", &address]).await.ends(0);
    assert!(members.contains(peers[1]), "{members}");
}
