//! `modules/booking` as its readers meet it: the commands and the code of
//! `docs/modules/effects.md`. Its page is tested in `sdk/typescript/client`.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;

use balsa_engine::testing::module_wasm;
use tempfile::TempDir;
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::harness::{
    Ran, end_with_this_process, free_ports, program_at, run, show_end, turn, until,
};
use crate::manual::section;

const CONFIG: &str = "modules/booking/balsa.toml";
const EXPORT: &str = "export BALSA_DIR=";
/// The files in `modules/booking` that are needed to run it.
const FILES: [&str; 2] = ["balsa.toml", "payments.py"];

fn read(path: &str) -> String {
    fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join(path)).unwrap()
}

fn chapter() -> String {
    section("docs/modules/effects.md", "Try it on a cluster")
}

/// The language and the text of each block of code.
fn blocks(text: &str) -> impl Iterator<Item = (&str, &str)> {
    text.split("```").skip(1).step_by(2).map(|block| block.split_once('\n').unwrap())
}

/// Whether readers append this block to `balsa.toml`.
fn is_appended(block: &str) -> bool {
    block.starts_with("[[allow]]")
}

/// A copy of the example with one node and free ports.
struct Example {
    servers: Vec<Child>,
    dir: TempDir,
    chapter: String,
    /// The port of the payment service. The node's ports follow it.
    port: u16,
}

impl Example {
    fn copy(booking: &[u8]) -> Self {
        let (dir, port) = (tempfile::tempdir().unwrap(), free_ports(4));
        let write = |path: &str, bytes: &[u8]| {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, bytes).unwrap();
        };
        let addresses = [("client", 1), ("peer", 2), ("http", 3)]
            .map(|(name, offset)| format!("{name}_addr = \"127.0.0.1:{}\"\n", port + offset));
        let adapted = |text: String| {
            text.replace("6900", &port.to_string())
                .replace(":6100", &format!(":{}", port + 1))
                .replace("replicas = 3", &format!("[node]\n{}", addresses.concat()))
                .replace("give_up_after_ms = 3000", "give_up_after_ms = 200")
        };
        for path in FILES.map(|file| format!("modules/booking/{file}")) {
            write(&path, adapted(read(&path)).as_bytes());
        }
        for (module, wasm) in [("booking", booking), ("ledger", &module_wasm("ledger"))] {
            write(&format!("target/wasm/wasm32-wasip1/wasm/{module}.wasm"), wasm);
        }
        Self { servers: Vec::new(), chapter: adapted(chapter()), dir, port }
    }

    async fn start(booking: &[u8]) -> Self {
        let mut example = Self::copy(booking);
        let log = example.dir.path().join("log");
        let file = File::create(&log).unwrap();
        let scripts = blocks(&example.chapter).filter(|(language, _)| *language == "sh");
        for line in scripts.flat_map(|(_, text)| text.lines()).filter(|it| !it.starts_with("make"))
        {
            let mut server = example.shell(&format!("exec {line}"));
            server.stdout(file.try_clone().unwrap()).stderr(file.try_clone().unwrap());
            end_with_this_process(&mut server);
            example.servers.push(server.kill_on_drop(true).spawn().unwrap());
        }
        until("the cluster and the payment service are ready", async || {
            TcpStream::connect(("127.0.0.1", example.port)).await.ok()?;
            fs::read_to_string(&log).unwrap().contains("The cluster is ready").then_some(())
        })
        .await;
        example
    }

    fn shell(&self, line: &str) -> Command {
        let programs = Path::new(env!("CARGO_BIN_EXE_balsa")).parent().unwrap().display();
        let path = format!("{programs}:{}", std::env::var("PATH").unwrap());
        let exported = self.chapter.split_once(EXPORT).unwrap().1.lines().next().unwrap();
        let mut shell = program_at(Path::new("sh"));
        shell.args(["-c", line]).env("PATH", path).env("BALSA_DIR", exported).env("no_proxy", "*");
        shell.current_dir(self.dir.path()).stdin(Stdio::null());
        shell
    }

    /// Checks that each command of a block prints what follows it, up to a `...`. Queries are
    /// repeated until they do.
    async fn follow(&self, block: &str) {
        for step in format!("\n{block}").split("\n$ ").skip(1) {
            let (line, shown) = step.trim_end().split_once('\n').unwrap_or((step, ""));
            let is_query = ["/Get", "curl"].iter().any(|it| line.contains(it));
            until(&format!("{line} prints {shown}"), async || {
                let Ran { code, out, err } = run(self.shell(line)).await;
                let printed = out + &err;
                eprintln!("$ {line}\n{printed}");
                let fits = match shown.strip_suffix("...") {
                    Some(start) => printed.starts_with(start),
                    None => printed.trim_end() == shown,
                } && (code != 0) == shown.starts_with("error: ");
                assert!(fits || is_query, "the chapter shows {shown}");
                fits.then_some(())
            })
            .await;
        }
    }

    fn configure(&self, edit: impl FnOnce(String) -> String) {
        let (path, draft) = (self.dir.path().join(CONFIG), self.dir.path().join("draft"));
        fs::write(&draft, edit(fs::read_to_string(&path).unwrap())).unwrap();
        fs::rename(draft, path).unwrap();
    }
}

impl Drop for Example {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = fs::read_to_string(self.dir.path().join("log"));
            show_end("balsa up", &log.unwrap_or_default());
        }
    }
}

#[test]
fn the_code_in_the_chapter_is_that_of_the_module() {
    let unindented = |text: &str| text.lines().map(str::trim).collect::<Vec<_>>().join("\n");
    let files = ["Cargo.toml", "src/lib.rs", "src/deposit.rs", "src/payment.rs", "src/tests.rs"];
    let files = files.iter().chain(&FILES).chain(&["proto/events.proto", "web/seats.ts"]);
    let files = files.map(|file| read(&format!("modules/booking/{file}")));
    let source = unindented(&files.collect::<String>());
    for (language, block) in blocks(&chapter()) {
        let is_run = ["sh", "console"].contains(&language) || is_appended(block);
        assert!(is_run || source.contains(&unindented(block)), "not in the module:\n{block}");
    }
}

mod long {
    use super::*;
    use crate::fixtures::booking::{in_rust, in_typescript};

    #[tokio::test]
    #[ignore = "long"]
    async fn the_commands_in_the_chapter_print_what_it_shows() {
        follow_the_chapter(&in_rust()).await;
    }

    #[tokio::test]
    #[ignore = "long"]
    async fn the_commands_in_the_chapter_print_what_it_shows_with_typescript() {
        let Some(booking) = in_typescript() else { return };
        follow_the_chapter(&booking).await;
    }

    async fn follow_the_chapter(booking: &[u8]) {
        let _turn = turn().await;
        let example = Example::start(booking).await;
        for (language, block) in blocks(&example.chapter) {
            if language == "console" {
                example.follow(block).await;
            } else if is_appended(block) {
                example.configure(|config| config + block);
            }
        }
    }
}
