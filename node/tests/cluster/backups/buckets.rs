//! The commands on encrypted backups and archives in a bucket of a real S3 server.

use std::fs;

use balsa_archive::seal::Keys;

use super::places::script;
use crate::harness::{Cluster, Ran, Setup, run, until};
use crate::s3::{Fault, S3};

/// A line of bash knows `$URL`, `$TO` with its file `key`, and `$MODULE`.
struct Site {
    cluster: Cluster,
    variables: Vec<(&'static str, String)>,
}

impl Site {
    async fn start(s3: &S3) -> Self {
        let cluster = Cluster::start(Setup { replicas: 1, ..Setup::default() }).await;
        let ((key, recipient), mut variables) = (Keys::generate(), s3.variables());
        fs::write(cluster.dir().join("key"), key).unwrap();
        fs::write(cluster.dir().join("wrong"), Keys::generate().0).unwrap();
        let module = concat!(env!("CARGO_MANIFEST_DIR"), "/../k8s/base/kvstore.wasm").into();
        variables.extend([("URL", s3.url("a")), ("TO", recipient.to_string()), ("MODULE", module)]);
        Self { cluster, variables }
    }

    fn command(&self, line: &str) -> tokio::process::Command {
        let mut command = script(&self.cluster, line);
        command.envs(self.variables.clone());
        command
    }

    async fn shell(&self, line: &str, code: i32, text: &str) -> Ran {
        let ran = run(self.command(line)).await;
        assert!(ran.code == code && (ran.out.clone() + &ran.err).contains(text), "{line}: {ran:?}");
        ran
    }

    async fn lose_all(&mut self) {
        self.cluster.nodes[0].kill().await;
        self.cluster.nodes[0].lose_volume();
    }

    async fn restore(&self, from: &str, code: i32, text: &str) -> Ran {
        self.shell(&format!("balsa restore --config balsa.toml --name balsa-0 {from}"), code, text)
            .await
    }

    async fn serve(&mut self) {
        self.cluster.start_all();
        self.cluster.ready().await;
    }

    /// Writes a value that only the log of a new history has.
    async fn archive(&self, value: &str) {
        let line = format!("exec \"$0\" backup --follow $URL --encrypt-to $TO 2>{value}.log");
        let mut follower = self.command(&line).kill_on_drop(true).spawn().unwrap();
        let said = || fs::read_to_string(self.cluster.dir().join(format!("{value}.log"))).ok();
        until("a backup", async || said().filter(|it| it.contains("wrote the backup"))).await;
        self.shell(&format!("balsa put a {value}; kill {}", follower.id().unwrap()), 0, "").await;
        assert!(follower.wait().await.unwrap().success());
    }
}

mod long {
    use super::*;

    #[tokio::test]
    async fn an_encrypted_backup_goes_to_files_pipes_and_buckets_and_replaces_no_object() {
        let Some(s3) = S3::start() else { return };
        let mut site = Site::start(&s3).await;
        let line = "balsa put a kept >&2; balsa -o json backup $URL/b --encrypt-to $TO";
        let written = site.shell(line, 0, "").await.json();
        for (line, code, text) in [
            ("balsa backup $URL/b", 2, "exists"),
            ("balsa backup $URL", 2, "it is a folder"),
            ("balsa backup verify $URL/c", 2, "/a/c"),
            ("balsa backup verify $URL/b", 1, "/a/b: it is encrypted"),
            ("BALSA_DECRYPT_WITH=key balsa backup verify --deep $URL/b", 0, "rows of cluster"),
            (
                "balsa backup - --encrypt-to $TO | balsa backup verify - --decrypt-with key",
                0,
                "rows of",
            ),
            (
                "balsa backup f --encrypt-to $TO; balsa backup verify file://$PWD/f",
                1,
                "it is encrypted",
            ),
            ("balsa module dry-run $MODULE --backup $URL/b --decrypt-with key", 0, "backup of"),
            ("balsa module dry-run $MODULE --backup f --decrypt-with key", 0, "backup of"),
        ] {
            site.shell(line, code, text).await;
        }
        assert_eq!(written["blake3"], blake3::hash(&s3.get("a/b").unwrap()).to_hex().as_str());
        site.cluster.nodes[0].terminate().await;
        let line = "balsa backup --data-dir data/balsa-0 $URL/c; balsa backup verify $URL/c";
        site.shell(line, 0, "rows of cluster").await;
        site.restore("$URL/b --decrypt-with key", 2, "is not empty").await;
        site.cluster.nodes[0].lose_volume();
        site.restore("$URL/b --decrypt-with wrong", 2, "/a/b: it is encrypted to another key")
            .await;
        site.restore("$URL/b --decrypt-with key", 0, "").await;
        site.serve().await;
        site.shell("balsa get a", 0, "kept").await;
    }

    #[tokio::test]
    async fn an_archive_restores_after_each_disaster_but_never_an_empty_cluster() {
        let Some(s3) = S3::start() else { return };
        let mut site = Site::start(&s3).await;
        site.variables.push(("BALSA_DECRYPT_WITH", "key".into()));
        for value in ["first", "second"] {
            site.archive(value).await;
            site.lose_all().await;
            site.restore("$URL", 0, "").await;
            site.serve().await;
            site.shell("balsa get a", 0, value).await;
        }
        site.shell("BALSA_DECRYPT_WITH= balsa backup verify $URL", 1, "it is encrypted").await;
        site.shell("balsa backup verify --deep $URL/", 0, "\nOK\n").await;
        site.shell("balsa audit --archive $URL | grep -c /Put", 0, "2").await;
        site.shell("balsa module dry-run $MODULE --replay $URL", 0, "/Put").await;

        site.lose_all().await;
        site.serve().await;
        site.archive("empty").await;
        site.lose_all().await;
        let advice = site.restore("$URL", 2, "may be empty").await.err;
        site.restore(advice.split('`').nth(3).unwrap(), 0, "").await;
        site.serve().await;
        site.shell("balsa get a", 0, "second").await;
    }

    #[tokio::test]
    async fn a_follower_waits_for_its_bucket_and_a_successor_goes_on_without_the_key() {
        let Some(s3) = S3::start() else { return };
        let mut site = Site::start(&s3).await;
        let log = site.cluster.dir().join("follower.log");
        let says = async |text| {
            until(text, async || fs::read_to_string(&log).ok().filter(|it| it.contains(text))).await
        };
        let follow = || {
            let line = "exec \"$0\" backup --follow $URL --encrypt-to $TO 2>follower.log";
            site.command(line).kill_on_drop(true).spawn().unwrap()
        };
        s3.inject(|_| Some(Fault::Status(403)));
        assert!(!follow().wait().await.unwrap().success());
        says("s3://").await;
        s3.heal();
        let mut first = follow();
        says("wrote the backup").await;
        s3.inject(|_| Some(Fault::Status(403)));
        site.shell("balsa put a during", 0, "").await;
        says("the log cannot be archived, retrying").await;
        s3.heal();
        says("the log is archived again").await;
        first.kill().await.unwrap();

        fs::remove_file(&log).unwrap();
        site.shell("balsa put b between", 0, "").await;
        let mut second = follow();
        says("following the log").await;
        site.shell(&format!("kill {}", second.id().unwrap()), 0, "").await;
        assert!(second.wait().await.unwrap().success());
        let verify = "balsa backup verify --deep $URL --decrypt-with key -o json";
        let verified = site.shell(verify, 0, "").await.json();
        assert_eq!(verified["contents"].as_array().unwrap().len(), 1, "{verified}");
        site.lose_all().await;
        site.restore("$URL --decrypt-with key", 0, "").await;
        site.serve().await;
        site.shell("echo $(balsa get a) $(balsa get b)", 0, "during between").await;
    }
}
