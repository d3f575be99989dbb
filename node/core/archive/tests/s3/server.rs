//! One SeaweedFS for all tests of a process, because it takes seconds to start.

use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::time::{Duration, Instant};
use std::{fs, thread};

pub(super) const KEY_ID: &str = "balsa-test";
pub(super) const SECRET: &str = "a-secret-only-for-tests";

/// Runs the server until its input is closed, which happens however the tests end.
const SUPERVISOR: &str = r#""$@" >log 2>&1 & read -r _; kill -9 $!; wait; rm -rf "$DIR" $SOCKETS"#;
const FLAGS: &str = "-logtostderr server -dir=. -ip=127.0.0.1 -ip.bind=127.0.0.1 \
    -master.telemetry=false -master.peers=none -volume.minFreeSpace=0 \
    -filer.localSocket=filer.sock -s3 -s3.port.iceberg=0 -s3.localSocket=s3.sock";

pub(super) struct Server {
    pub(super) port: u16,
    dir: PathBuf,
    _reservation: UdpSocket,
    _supervisor: Child,
}

impl Server {
    pub(super) fn shared() -> Option<&'static Self> {
        static SERVER: OnceLock<Server> = OnceLock::new();
        let folders = Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().take(4);
        let mut programs = folders.map(|it| it.join("target/tools/seaweedfs/bin/weed"));
        let Some(weed) = programs.find(|it| it.exists()) else {
            balsa_skip::skipped("SeaweedFS");
            return None;
        };
        (!balsa_skip::lacks("curl --version")).then(|| SERVER.get_or_init(|| Self::start(&weed)))
    }

    fn start(weed: &Path) -> Self {
        let (port, reservation) = reserve_ports();
        let dir = tempfile::tempdir().expect("a folder is created").keep();
        let mut command = Command::new("sh");
        command.args(["-c", SUPERVISOR, "sh"]).arg(weed).args(FLAGS.split(' '));
        let mut sockets = Vec::new();
        for (part, port) in ["s3", "master", "volume", "filer"].iter().zip((port..).step_by(2)) {
            let grpc = port + 1;
            command.args([format!("-{part}.port={port}"), format!("-{part}.port.grpc={grpc}")]);
            sockets.push(format!("/tmp/seaweedfs-{part}-grpc-{grpc}.sock"));
        }
        command.env("DIR", &dir).env("HOME", &dir).env("SOCKETS", sockets.join(" "));
        command.env("AWS_ACCESS_KEY_ID", KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
        command.env("WEED_MASTER_VOLUME_GROWTH_COPY_1", "1").current_dir(&dir).process_group(0);
        command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null());
        let supervisor = command.spawn().expect("a shell starts");
        let server = Self { port, dir, _reservation: reservation, _supervisor: supervisor };
        server.wait(|| server.ask("PUT", "bucket").or_else(|| server.ask("GET", "bucket")));
        // Version 4.18 holds back all writes but the first until it has run for 15 s.
        for _ in 0..2 {
            server.wait(|| server.curl("bucket/ready", &["-X", "PUT", "-d", "ready"]));
        }
        server
    }

    fn wait(&self, attempt: impl Fn() -> Option<Vec<u8>>) {
        let begun = Instant::now();
        while attempt().is_none() {
            let log = || fs::read_to_string(self.dir.join("log")).unwrap_or_default();
            assert!(begun.elapsed().as_secs() < 120, "SeaweedFS does not serve:\n{}", log());
            thread::sleep(Duration::from_millis(200));
        }
    }

    pub(super) fn ask(&self, method: &str, path: &str) -> Option<Vec<u8>> {
        self.curl(path, &["-X", method])
    }

    fn curl(&self, path: &str, args: &[&str]) -> Option<Vec<u8>> {
        let mut curl = Command::new("curl");
        curl.args("-q -sf -m 60 --noproxy * --aws-sigv4 aws:amz:us-east-1:s3".split(' '));
        curl.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD"]).args(args);
        curl.args([format!("-u{KEY_ID}:{SECRET}"), format!("127.0.0.1:{}/{path}", self.port)]);
        let output = curl.output().expect("curl runs");
        output.status.success().then_some(output.stdout)
    }
}

/// Eight ports in a row. As for clusters, whoever has the UDP port of the first has them all.
fn reserve_ports() -> (u16, UdpSocket) {
    let is_free = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port)).is_ok();
    let reserved = (20_000..30_000).step_by(20).find_map(|first: u16| {
        let reservation = UdpSocket::bind((Ipv4Addr::LOCALHOST, first)).ok()?;
        (first..first + 8).all(is_free).then_some((first, reservation))
    });
    reserved.expect("some ports are free")
}
