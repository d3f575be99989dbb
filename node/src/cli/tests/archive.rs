//! Archives that the tests write without a cluster, and the commands that read them.

use std::fs;
use std::path::Path;

use balsa_archive::seal::{self, Keys, Seal};
use balsa_archive::{BackupHeader, Folder, LogFile, Name, Point, Scratch, Writer};
use balsa_engine::testing::{Tape, courier, engine, install, relay};
use balsa_protocol::admin::{CommittedEntry, LogPosition};
use balsa_protocol::command::{self as pb, command::Kind};
use prost::Message;
use serde_json::{Value, json};

use super::dry_run::entry;
use super::*;

/// The archives here end in 1970.
const DEEP: &str = "backup verify --deep @ --max-age any";

/// Writes a history. Entry `i` has the log time `1000 + i`.
pub(super) struct Recorder {
    pub(super) folder: PathBuf,
    pub(super) state: Scratch,
    pending: LogFile,
    pub(super) is_wrong: bool,
}

fn tape() -> Tape<'static> {
    Tape { alarm: true, ..Tape::default() }
}

fn call(method: &str, text: impl AsRef<[u8]>) -> Kind {
    let (method, request) =
        (format!("/tape.v1.Tape/{method}"), text.as_ref().to_vec().encode_to_vec());
    Kind::Call(pb::Call {
        method,
        request: request.into(),
        caller: "token:ci".into(),
        ..Default::default()
    })
}

/// The folder of a new history.
fn folder(dir: &Path, cluster_id: &str) -> PathBuf {
    let begun_ms = 1000 + fs::read_dir(dir).unwrap().count() as u64;
    let path = dir.join(Folder::new(begun_ms, cluster_id.parse().unwrap()).to_string());
    fs::create_dir(&path).unwrap();
    path
}

impl Recorder {
    /// Its first backup is after index 2.
    pub(super) fn begin(dir: &Path, cluster: &str) -> Self {
        let cluster_id = cluster.repeat(32);
        let folder = folder(dir, &cluster_id);
        let pending = LogFile::new(LogPosition { cluster_id, ..Default::default() });
        let mut recorder =
            Self { folder, state: Scratch::new(engine()).unwrap(), pending, is_wrong: false };
        install("tape", &tape().wasm(), 0).for_each(|kind| recorder.log(kind));
        recorder.back_up();
        recorder
    }

    pub(super) fn log(&mut self, kind: Kind) {
        let machine = &mut self.state.machine;
        let entry = entry(machine.progress().index() + 1, kind);
        let encoded = entry.encode_to_vec().into();
        machine.apply(&[entry], &mut |_, _| ()).unwrap();
        let digest = machine.progress().digest().0[self.is_wrong.into()..][..8].to_vec().into();
        self.pending.push(CommittedEntry { entry: encoded, digest }).unwrap();
    }

    pub(super) fn file(&mut self, kinds: impl IntoIterator<Item = Kind>) -> PathBuf {
        kinds.into_iter().for_each(|kind| self.log(kind));
        let path = self.folder.join(self.pending.name().to_string());
        fs::write(&path, self.pending.encode()).unwrap();
        self.pending = LogFile::new(self.pending.end().clone());
        path
    }

    pub(super) fn back_up(&self) -> PathBuf {
        let header = BackupHeader::new(self.pending.end().cluster_id.clone(), 0, false);
        let mut writer = Writer::begin(Vec::new(), "", header).unwrap();
        let mut chunks = self.state.machine.reader().snapshot().unwrap().reader();
        while let Some(chunk) = chunks.next_chunk().unwrap() {
            writer.write(&chunk).unwrap();
        }
        let path = self.folder.join(Name::of_backup(self.state.machine.progress()).to_string());
        fs::write(&path, writer.finish().unwrap().file).unwrap();
        path
    }

    /// Makes this the history of a cluster that was restored from its present state.
    pub(super) fn restore(&mut self) {
        fs::remove_dir_all(&self.folder).unwrap();
        fs::create_dir(&self.folder).unwrap();
        let machine = &mut self.state.machine;
        let mut last = machine.progress().last_applied.unwrap();
        last.index = 100;
        machine.begin_anew(last, Default::default()).unwrap();
        self.back_up();
    }

    /// Files that end at 4, 6 and 8, and the backup after 7.
    fn puts(&mut self, key: &str) -> [PathBuf; 4] {
        let put = |index: u64| call("Put", format!("{key}={index}"));
        let (first, second) = (self.file([3, 4].map(put)), self.file([5, 6].map(put)));
        self.log(put(7));
        let backup = self.back_up();
        [first, second, self.file([put(8)]), backup]
    }
}

/// `@` stands for the archive.
fn on(dir: &Path, line: &str) -> Shell {
    let words = line.split(' ').map(|word| if word == "@" { dir.to_str().unwrap() } else { word });
    Shell::new(&words.collect::<Vec<_>>())
}

fn restore(dir: &Path, until: &str) -> Ran {
    let data = tempfile::tempdir().unwrap();
    let line = format!(
        "restore @ -o json --force --name balsa-0 --data-dir {} {until}",
        data.path().display()
    );
    let ran = on(dir, line.trim_end()).run();
    let files = fs::read_dir(data.path()).unwrap().count();
    assert!(ran.exit == Exit::Ok.into() || files <= 1, "a failure leaves only the lock");
    ran
}

#[track_caller]
fn refused(ran: Ran, why: &str) {
    let err = ran.exits(Exit::Usage).err;
    assert!(err.contains(why), "{err}");
}

#[test]
fn every_point_is_restored_with_the_digest_that_it_had() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut recorder) = (dir.path(), Recorder::begin(dir.path(), "a"));
    recorder.puts("a");
    let by_time = |index: u64| (index, format!("--until {}", Point::Time(1000 + index)));
    let points = [2, 4, 5, 7].map(|index| (index, format!("--until {index}")));
    for (index, until) in
        points.into_iter().chain([2, 3, 6, 8].map(by_time)).chain([(8, String::new())])
    {
        let json = restore(dir, &until).exits(Exit::Ok).json();
        let digest = recorder.state.machine.reader().digest_at(index).unwrap().to_string();
        assert_eq!((&json["index"], &json["digest"]), (&json!(index), &json!(digest)), "{until}");
    }
    for until in ["--until 1", "--until 9", &by_time(1).1, &by_time(9).1] {
        refused(restore(dir, until), ": index 2 to 8, 1970-01-01T00:00:01.002Z to ");
    }
    let mut second = Recorder::begin(dir, "b");
    refused(restore(dir, "--until 2"), "several histories have index 2");
    assert_eq!(restore(&second.folder, "--until 2").json()["backup_of"], "b".repeat(32));
    refused(restore(dir, ""), "it has several clusters");
    second.puts("b");
    second.file([call("Put", "b=9")]);
    assert!(restore(dir, "--until 9").exits(Exit::Ok).err.contains("may be empty"));
    folder(dir, &"c".repeat(32));
    refused(restore(dir, ""), "its newest history has no backup yet");
}

#[test]
fn a_damaged_foreign_or_missing_file_is_named_with_the_cause() {
    let [dir, others] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (dir, files) = (dir.path(), Recorder::begin(dir.path(), "a").puts("a"));
    let foreign = Recorder::begin(others.path(), "b").puts("a");
    let forked = Recorder::begin(others.path(), "a").puts("b");
    let read = |path: &PathBuf| fs::read(path).unwrap();
    let verify = |exit| on(dir, DEEP).run().exits(exit).text().to_owned();
    fs::write(files[0].with_file_name("notes.txt"), "").unwrap();
    assert!(verify(Exit::Ok).contains("notes.txt is no file of an archive"));

    for (at, until) in [(1, "--until 6"), (3, "--until 7")] {
        let (path, whole) = (&files[at], read(&files[at]));
        let (mut flipped, middle) = (whole.clone(), whole.len() / 2);
        flipped[middle] ^= 1;
        for (bytes, why) in [
            (flipped, "damaged"),
            (whole[..middle].to_vec(), "damaged"),
            (Vec::new(), "damaged"),
            ([&whole[..], b"\n"].concat(), "damaged"),
            (b"<html>".to_vec(), "is not a"),
            (read(&foreign[at]), "is of another cluster"),
            (read(&files[0]), if at == 1 { "has the content of" } else { "is not a backup" }),
        ] {
            fs::write(path, bytes).unwrap();
            for said in [verify(Exit::No), restore(dir, until).exits(Exit::Usage).err] {
                assert!(said.contains(path.to_str().unwrap()) && said.contains(why), "{said}");
            }
        }
        fs::write(path, whole).unwrap();
        on(path, "backup verify @").run().exits(Exit::Ok);
    }
    fs::copy(&forked[3], &files[3]).unwrap();
    assert!(verify(Exit::No).contains("the log before it leads to another state"));
    fs::copy(&forked[1], &files[1]).unwrap();
    assert!(verify(Exit::No).contains("of another history than the file before it"));
    refused(restore(dir, "--until 6"), "they agree up to index 4");
    fs::remove_file(&files[1]).unwrap();
    assert!(verify(Exit::No).contains("the entries 5 to 6 are missing"));
    refused(restore(dir, "--until 5"), "the entries 5 to 6 are missing");
    fs::remove_file(&files[2]).unwrap();
    refused(restore(dir, "--until 5"), "the entries 5 to 7 are missing");
    assert!(verify(Exit::Ok).contains("the entries 5 to 7 are missing"));
    restore(dir, "--until 4").exits(Exit::Ok);
}

#[test]
fn an_archive_that_has_stopped_passes_only_if_the_operator_expects_that() {
    let dir = tempfile::tempdir().unwrap();
    let [.., backup] = Recorder::begin(dir.path(), "a").puts("a");
    let verify = |path: &Path, more: &str, exit| {
        on(path, &format!("backup verify @{more}")).run().exits(exit).text().to_owned()
    };
    let stalled = "it ends at 1970-01-01T00:00:01Z, more than 10m ago. If this archive is finished";
    assert!(verify(dir.path(), "", Exit::No).contains(stalled));
    assert!(!verify(&backup, "", Exit::Ok).contains("it ends at"));
    for path in [dir.path(), &backup] {
        assert!(verify(path, " --max-age 1h", Exit::No).contains("more than 1h ago"));
        for enough in [" --max-age 1000y", " --max-age any"] {
            assert!(!verify(path, enough, Exit::Ok).contains("it ends at"));
        }
    }
    refused(on(dir.path(), "backup verify @ --max-age old").run(), "such as 1h, or `any`");
}

#[test]
fn an_archive_fails_if_a_restore_would_ask_which_cluster_is_meant() {
    let dir = tempfile::tempdir().unwrap();
    let mut first = Recorder::begin(dir.path(), "a");
    first.puts("a");
    Recorder::begin(dir.path(), "b");
    let verify = |path: &Path| on(path, "backup verify @ --max-age any").run();
    assert!(verify(dir.path()).exits(Exit::No).text().contains("it has several clusters"));
    verify(&first.folder).exits(Exit::Ok);
}

#[test]
fn a_finished_archive_fails_while_it_is_marked_as_unshared() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = Recorder::begin(dir.path(), "a");
    recorder.puts("a");
    let verified = on(dir.path(), "backup verify @ --max-age any -o json").run().json();
    let cluster = verified["contents"][0]["cluster_id"].as_str().unwrap();
    let mark = dir.path().join(format!("{cluster}.unshared"));
    fs::write(&mark, "").unwrap();

    let verify = || on(dir.path(), "backup verify @ -o json --max-age any").run();
    assert!(verify().exits(Exit::No).text().contains("may have later commands"));
    fs::remove_file(mark).unwrap();
    verify().exits(Exit::Ok);
}

#[test]
fn the_files_of_two_writers_may_overlap() {
    let [dir, other] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (dir, files) = (dir.path(), Recorder::begin(dir.path(), "a").puts("a"));
    let digests =
        || [3, 5, 8].map(|at| restore(dir, &format!("--until {at}")).json()["digest"].take());
    let (before, mut second) = (digests(), Recorder::begin(other.path(), "a"));
    for indexes in [3..=3, 4..=7] {
        let file = second.file(indexes.map(|index| call("Put", format!("a={index}"))));
        fs::copy(&file, files[0].with_file_name(file.file_name().unwrap())).unwrap();
    }
    for unneeded in [3, 0, 1] {
        fs::remove_file(&files[unneeded]).unwrap();
        on(dir, DEEP).run().exits(Exit::Ok);
    }
    assert_eq!(digests(), before);
}

#[test]
fn an_encrypted_archive_needs_its_key_for_all_but_its_names() {
    let [dir, keys] = [(); 2].map(|()| tempfile::tempdir().unwrap());
    let (dir, mut recorder) = (dir.path(), Recorder::begin(dir.path(), "a"));
    let files = recorder.puts("a").map(|path| format!("{}.zst.age", path.display()));
    let [(right, recipient), (wrong, _)] = ["right", "wrong"].map(|name| {
        let ((key, recipient), path) = (Keys::generate(), keys.path().join(name));
        fs::write(&path, key).unwrap();
        (format!("--decrypt-with {}", path.display()), recipient)
    });
    let seal = Seal::to(vec![recipient]);
    for entry in fs::read_dir(&recorder.folder).unwrap().collect::<Vec<_>>() {
        let path = entry.unwrap().path();
        let sealed = seal.whole(&fs::read(&path).unwrap()).unwrap();
        fs::write(format!("{}.zst.age", path.display()), sealed).unwrap();
        fs::remove_file(path).unwrap();
    }
    let verify = |more: &str, exit| {
        on(dir, &format!("backup verify {more} --max-age any")).run().exits(exit).text().to_owned()
    };
    for keyless in ["@", "@ --deep", &files[3]] {
        assert_eq!(verify(keyless, Exit::No).matches("it is encrypted").count(), 1);
    }
    assert!(verify(&format!("@ --deep {right}"), Exit::Ok).ends_with("\nOK\n"));
    assert_eq!(restore(dir, &right).exits(Exit::Ok).json()["index"], 8);
    refused(restore(dir, ""), &format!("{}: it is encrypted; pass", files[3]));
    refused(restore(dir, &wrong), &format!("{}: {}", files[3], seal::Error::WrongKey));

    for path in &files[2..] {
        verify(&format!("{path} {right}"), Exit::Ok);
        let whole = fs::read(path).unwrap();
        let mut flipped = whole.clone();
        *flipped.last_mut().unwrap() ^= 1;
        for bytes in [&flipped, &whole[..whole.len() - 1], &whole[..40], &[]] {
            fs::write(path, bytes).unwrap();
            let verified = verify(&format!("@ {right}"), Exit::No);
            for said in [verified, restore(dir, &right).exits(Exit::Usage).err] {
                assert!(said.contains(path) && said.contains("damaged"), "{said}");
            }
        }
        fs::write(path, whole).unwrap();
    }
    fs::remove_file(&files[1]).unwrap();
    assert!(verify("@", Exit::No).contains("the entries 5 to 6 are missing"));
}

#[test]
fn a_secret_in_the_wrong_place_is_not_printed() {
    for line in [
        "backup b --socket none --encrypt-to AGE-SECRET-KEY-1HUSH",
        "backup verify @ --decrypt-with AGE-SECRET-KEY-1HUSH",
        "backup verify ftp://ann:HUSH@127.0.0.1/a",
        "backup verify AGE-SECRET-KEY-1HUSH",
        "backup verify a AGE-SECRET-KEY-1HUSH",
        "backup verify a s3://ann:HUSH@bucket/a",
        "backup verify a --decrypt-with age-secret-key-1HUSH",
        "backup verify a --decrypt-with https://127.0.0.1/key?sig=HUSH",
        "backup verify a --decrypt-with https://127.0.0.1/key?sig=HUSH -o json",
        "restore a --until az://container/a?sig=HUSH",
    ] {
        let said = on(Path::new("."), line).run().exits(Exit::Usage).err;
        assert!(!said.is_empty() && !said.contains("HUSH"), "{said}");
    }
}

#[test]
fn a_later_digest_leads_past_those_of_a_node_that_was_wrong() {
    let dir = tempfile::tempdir().unwrap();
    let (dir, mut recorder) = (dir.path(), Recorder::begin(dir.path(), "a"));
    recorder.is_wrong = true;
    recorder.file([call("Put", "a=3"), call("Put", "a=4")]);
    for line in [DEEP, "backup verify @ --max-age any"] {
        assert!(on(dir, line).run().exits(Exit::No).text().contains("they agree up to index 2"));
    }
    refused(on(dir, "audit --archive @").run(), "they agree up to index 2");
    recorder.is_wrong = false;
    recorder.file([call("Put", "a=5")]);
    assert!(restore(dir, "").exits(Exit::Ok).err.contains("agree again at index 5"));
    on(dir, "audit --archive @ --from 4").run().exits(Exit::Ok);
    refused(restore(dir, "--until 4"), "they agree up to index 2");
}

/// A history with an error, a timer and a second version.
fn eventful(dir: &Path) {
    let alarm = || Kind::Alarm(pb::Alarm { module: "tape".into(), bounded: false });
    let mut recorder = Recorder::begin(dir, "a");
    recorder.file([call("Put", "a=1"), call("Put", "a=2\n"), call("Fail", "f=1")]);
    recorder.file([call("Put", [&b"@="[..], &1008_u64.to_le_bytes()].concat()), alarm(), alarm()]);
    recorder.file([call("Now", "")]);
    recorder.file(install("tape", &Tape { version: "0.2.0", migrate: "ok", ..tape() }.wasm(), 2));
    recorder.file([call("Put", "m=x")]);
}

#[test]
fn an_audit_says_why_a_row_is_so() {
    let dir = tempfile::tempdir().unwrap();
    eventful(dir.path());
    let audit = |more: &str| on(dir.path(), &format!("audit --archive @ {more}")).run();
    insta::assert_snapshot!(audit("--row a --from 4").exits(Exit::Ok).text(), @r#"
    4  1970-01-01T00:00:01Z  token:ci  call  tape  tape.v1.Tape/Put
      request {"text":"a=2\n"}
      outcome {"ok":{"text":"1"}}
      - a = 1
      + a = 2\n
    "#);
    let all = audit("-o json --from 1970-01-01T00:00:01.005Z --to 11").exits(Exit::Ok);
    let all: Vec<Value> = all.text().lines().map(|line| line.parse().unwrap()).collect();
    let [failed, set, timer, _, activated] = &all[..] else { panic!("{all:#?}") };
    assert!(failed["outcome"]["error"].is_string() && failed["rows"] == json!([]), "{failed}");
    assert_eq!(set["next_timer"], "1970-01-01T00:00:01.008Z");
    assert_eq!([&timer["index"], &timer["kind"], &timer["rows"][0]["row"]], ["8", "timer", "n"]);
    assert_eq!(activated["rows"], json!([{ "row": "m", "before": null, "after": "0.1.0" }]));
    assert_eq!(audit("--module other").text(), "");
    refused(audit("--from 13"), "it has nothing in that range");
}

#[test]
fn a_replay_lists_where_a_version_differs_and_nothing_else() {
    let dir = tempfile::tempdir().unwrap();
    eventful(dir.path());
    let replay = |tape: Tape<'_>, more: &str| {
        let line = format!("module dry-run t.wasm --replay @ {more}");
        on(dir.path(), &line).file("t.wasm", &tape.wasm()).run()
    };
    // `Now` answers with its index, time and random bytes.
    let same = Tape { salt: "new", ..tape() };
    let json = replay(same, "--until 9 -o json").exits(Exit::Ok).json();
    assert_eq!(json["replay"]["methods"].as_array().unwrap().len(), 4, "{json}");

    let json = replay(same, "--from 9 -o json").exits(Exit::No).json();
    assert_eq!((&json["index"], &json["replay"]["left_out"]), (&json!(8), &json!([11])));
    let outcome = json!({ "before": { "ok": { "text": "0.1.0" } }, "after": { "ok": {} } });
    assert_eq!(json["replay"]["differences"][0]["outcome"], outcome);

    replay(same, "--until 2").exits(Exit::No);
    let ran = replay(Tape::default(), "--until 9").exits(Exit::No);
    assert!(ran.text().contains("  timer  tape\n  - n = "), "{}", ran.text());
    let ran = replay(Tape { backfill: 3, ..tape() }, "--until 9").exits(Exit::No);
    assert!(ran.text().contains("rows that differ at the end: 2\n  + b = "), "{}", ran.text());
}

#[test]
fn an_edit_of_rows_is_audited_and_replayed_on_another_version() {
    let dir = tempfile::tempdir().unwrap();
    let mut recorder = Recorder::begin(dir.path(), "a");
    recorder.file(install("a", &relay::wasm("a", "A", relay::EDITS), 0));
    recorder.back_up();
    let edit = pb::EditRows {
        module: "a".into(),
        module_hash: recorder.state.machine.reader().view().module_schema("a").unwrap().hash,
        edit: relay::request("AC+k1").1,
        proposed_by: "token:ci".into(),
        ..Default::default()
    };
    let outdated = pb::EditRows { request_id: 1, module_hash: "other".into(), ..edit.clone() };
    recorder.file([edit.clone(), edit, outdated].map(Kind::EditRows));

    let all = on(dir.path(), "audit --archive @ -o json --from 5").run().exits(Exit::Ok);
    let all: Vec<Value> = all.text().lines().map(|line| line.parse().unwrap()).collect();
    let [first, retry, refused] = &all[..] else { panic!("{all:#?}") };
    assert_eq!(
        [&first["caller"], &first["kind"], &first["module"]],
        ["token:ci", "edit_rows", "a"]
    );
    assert_eq!(first["rows"], json!([{ "row": "k", "before": null, "after": "1" }]));
    assert_eq!(retry["outcome"]["retry_of"], "5");
    assert_eq!(refused["outcome"]["refused"], "other_version");

    let replay = |more: &str| {
        let shell = on(dir.path(), "module dry-run a.wasm --replay @ --from 5");
        shell.file("a.wasm", &relay::wasm("a", "A", more)).run()
    };
    let same = replay(&format!("{} (func)", relay::EDITS)).exits(Exit::Ok);
    assert!(same.text().contains("edit_rows"), "{}", same.text());
    let closed = replay("").exits(Exit::No);
    assert!(closed.text().contains("does not let operators edit"), "{}", closed.text());
}

#[test]
fn a_replay_follows_the_limits_and_runs_a_version_with_more_metadata() {
    let dir = tempfile::tempdir().unwrap();
    let Some(Kind::Activate(same)) = install("tape", &tape().wasm(), 2).last() else { panic!() };
    let limits = Some(pb::ModuleLimits { max_bytes: Some(1), ..Default::default() });
    let quota = Kind::Activate(pb::Activate { limits, ..same });
    Recorder::begin(dir.path(), "a").file([call("Put", "a=1"), quota, call("Put", "b=2")]);
    assert!(on(dir.path(), "audit --archive @").run().text().contains("refused"));
    let wasm = Tape { now: "metadata", ..tape() }.wasm();
    let ran =
        on(dir.path(), "module dry-run t.wasm --replay @ -o json").file("t.wasm", &wasm).run();
    assert_eq!(ran.exits(Exit::Ok).json()["replay"]["left_out"], json!([]));
}

#[test]
fn a_second_follower_of_a_directory_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let first = fs::File::create(dir.path().join(".balsa-lock")).unwrap();
    first.lock().unwrap();
    refused(on(dir.path(), "backup --follow @ --socket none").run(), "another `balsa backup");
}

#[test]
fn a_backup_is_not_written_into_the_directory_that_it_reads() {
    let dir = tempfile::tempdir().unwrap();
    let line = format!("backup --data-dir @ {}/node.meta", dir.path().display());
    refused(on(dir.path(), &line).run(), "it is inside the data directory");
    refused(on(dir.path(), "backup --socket none @").run(), "use --follow");
}

/// `shop` has `depot` send two effects, and writes to `tape`. Returns the key of the second effect,
/// which is answered.
pub(super) fn with_an_effect(dir: &Path) -> String {
    let mut recorder = Recorder::begin(dir, "a");
    let policy = Some(pb::Policy { targets: vec![courier::target("mail")], ..Default::default() });
    for name in ["shop", "depot"] {
        recorder.file(install(name, &courier::wasm(name, "0.1.0"), 0));
    }
    let effect = courier::effect("mail", "error").encode_to_vec();
    let request = courier::invocation(&courier::path("depot", "Send"), &effect).into();
    let call = pb::Call { method: courier::path("shop", "Invoke"), request, ..Default::default() };
    let request = courier::invocation("/tape.v1.Tape/Put", &b"a=b".to_vec().encode_to_vec()).into();
    recorder.log(Kind::SetPolicy(pb::SetPolicy { policy }));
    recorder.file([call.clone(), call.clone(), pb::Call { request, ..call }].map(Kind::Call));
    let view = recorder.state.machine.reader().view();
    let pb::Effect { target, number, key, .. } =
        view.effects("mail", pb::EffectState::Waiting, 1, 1).unwrap().remove(0);
    let response = Some(pb::Response { status: 201, body: "a\nb".into(), headers: Vec::new() });
    let answer = pb::Answer { target, number, key: key.clone(), response, ..<_>::default() };
    recorder.file([Kind::Answers(pb::Answers { answers: vec![answer], bounded: false })]);
    key
}

#[test]
fn an_audit_shows_calls_effects_and_answers() {
    let dir = tempfile::tempdir().unwrap();
    let key = with_an_effect(dir.path());
    let of = |index: u64| {
        let line = format!("audit --archive @ --module depot -o json --from {index} --to {index}");
        on(dir.path(), &line).run().exits(Exit::Ok).json()
    };
    let (call, answers) = (of(9), of(11));
    assert_eq!(
        call["calls"],
        json!([{ "method": "depot.v1.Courier/Send", "depth": 1, "ok": true }])
    );
    let (asked, answered) = (&call["effects"][0], &answers["effects"][0]);
    assert_eq!([&asked["event"], &asked["key"], &asked["body"]], ["asked", &key, "{}"]);
    assert_eq!([&answers["kind"], &answered["event"]], ["answers", "failed"]);
    assert_eq!(answered["answer"], json!({ "status": 201, "body": r"a\nb" }));
    let ran = on(dir.path(), "audit --archive @ --module tape").run().exits(Exit::Ok);
    assert!(ran.text().contains("\n  + tape: a = b"), "{}", ran.text());
}

#[test]
fn a_replay_gives_the_archived_answers_to_a_new_version_of_a_callee() {
    let (dir, file) = (tempfile::tempdir().unwrap(), tempfile::NamedTempFile::new().unwrap());
    with_an_effect(dir.path());
    let run = |version, command: &str| {
        fs::write(&file, courier::wasm("depot", version)).unwrap();
        on(dir.path(), &format!("-o json module {command} {}", file.path().display())).run()
    };
    let checked = run("0.2.0", "check").exits(Exit::Ok).json();
    assert_eq!([&checked["calls_modules"], &checked["sends_effects"]], [true, true]);
    let same = run("0.1.0", "dry-run --replay @ --from 8").exits(Exit::Ok).json();
    assert_eq!(same["replay"]["methods"].as_array().unwrap().len(), 2, "{same}");
    let mended = run("0.2.0", "dry-run --replay @ --from 8").exits(Exit::No).json();
    let effect = &mended["replay"]["differences"][0]["rows"][0];
    assert_eq!([&effect["before"]["event"], &effect["after"]["event"]], ["failed", "done"]);

    // In this version's `br_table`, `Send` sends twice. So later effects have other numbers.
    let mut twice = courier::wasm("depot", "0.1.0");
    let table = twice.windows(5).position(|code| code == [0x0e, 7, 1, 0, 2]).unwrap();
    twice[table + 2] = 0;
    fs::write(&file, twice).unwrap();
    let line = format!("-o json module dry-run --replay @ --from 8 {}", file.path().display());
    let methods = &on(dir.path(), &line).run().exits(Exit::No).json()["replay"]["methods"];
    assert_eq!(methods[0]["method"], "answers");
    assert_eq!([&methods[0]["other_rows"], &methods[1]["other_rows"]], [0, 2]);
}

#[test]
fn a_dry_run_counts_the_effects_of_a_timer_that_is_due() {
    let (dir, wasm) = (tempfile::tempdir().unwrap(), relay::wasm("a", "A", ""));
    let (mut recorder, (method, request)) =
        (Recorder::begin(dir.path(), "a"), relay::request("AC=e"));
    let policy = Some(pb::Policy { targets: vec![courier::target("t")], ..Default::default() });
    install("a", &wasm, 0).for_each(|kind| recorder.log(kind));
    recorder.log(Kind::SetPolicy(pb::SetPolicy { policy }));
    recorder.log(Kind::Call(pb::Call { method, request, ..Default::default() }));
    let mut next = wasm.clone();
    balsa_engine::testing::append_section(&mut next, "build", b"2");
    let ran =
        on(&recorder.back_up(), "module dry-run a.wasm --backup @").file("a.wasm", &next).run();
    assert!(ran.text().contains("effects for t: 1, not sent"), "{} {}", ran.text(), ran.err);
}

#[test]
fn an_audit_marks_what_a_restore_has_discarded() {
    let dir = tempfile::tempdir().unwrap();
    Recorder::begin(dir.path(), "a").puts("a");
    let marks = || {
        let ran = on(dir.path(), "audit --archive @ -o json --from 4 --to 5").run().exits(Exit::Ok);
        let mark = |line: &str| line.parse::<Value>().unwrap()["discarded"].take();
        ran.text().lines().map(mark).collect::<Value>()
    };
    assert_eq!(marks(), json!([false, false]));
    let mut restored = Recorder::begin(dir.path(), "b");
    assert_eq!(marks(), json!([null, null]));

    restored.log(call("Put", "a=3"));
    restored.log(call("Put", "a=4"));
    restored.restore();
    assert_eq!(marks(), json!([false, true]));
}
