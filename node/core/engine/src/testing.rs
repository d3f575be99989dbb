//! What tests of several parts share: an engine, modules to run, a state for them, and a disk that
//! fails.

pub mod almanac;
mod board;
mod built;
pub mod clerk;
pub mod cold_disk;
pub mod courier;
pub mod harness;
pub mod relay;
mod rows;
mod section;
pub mod shelf;
pub mod shop;
pub mod sim_disk;

use std::fs;
use std::path::Path;
use std::sync::OnceLock;

use balsa_protocol::command as pb;
use balsa_protocol::command::command::Kind;
use balsa_protocol::ids::ModuleHash;

pub use self::board::{FOLLOW, HEAR, PUT, board};
#[cfg(test)]
pub use self::built::counter_in_c;
pub use self::built::{hostile_wasm, module_path, module_wasm};
pub use self::rows::{Rows, broken, map, rows_of};
pub use self::section::{
    COMMAND, MethodRow, ModuleSection, QUERY, Text, append_section, text_message,
};
use crate::state_machine::upload_parts;
use crate::storage::{self, Database, Txn};
use crate::wasm::{Cache, Engine};

/// One engine for all tests of the process: compiled modules are kept in it.
pub fn engine() -> Engine {
    static ENGINE: OnceLock<Engine> = OnceLock::new();
    let new = || Engine::with_cache(2, Cache::of_tests()).expect("this machine can run wasm");
    ENGINE.get_or_init(new).clone()
}

/// Cases of a test with arbitrary input: `usual`, or `$BALSA_FUZZ_CASES` for a longer run.
pub fn cases(usual: u32) -> u32 {
    std::env::var("BALSA_FUZZ_CASES")
        .map_or(usual, |text| text.parse().expect("BALSA_FUZZ_CASES is a number"))
}

/// Holds what stands between the marks of a document to what is generated from `source`;
/// `BALSA_UPDATE_DOCS=1` writes it there.
pub fn assert_generated(document: &str, source: &str, generated: &str) {
    const END: &str = "<!-- generated: end -->";
    let begin = format!("<!-- generated from {source}: begin -->\n");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs").join(document);
    let text = fs::read_to_string(&path).unwrap();
    let (before, rest) = text.split_once(&begin).expect("the document has the begin mark");
    let (_, after) = rest.split_once(END).expect("the document has the end mark");
    let current = format!("{before}{begin}\n{generated}{END}{after}");
    if std::env::var_os("BALSA_UPDATE_DOCS").is_some() {
        return fs::write(&path, &current).unwrap();
    }
    assert!(text == current, "run with BALSA_UPDATE_DOCS=1 to renew {document}");
}

/// Runs `test` on a thread that can run modules, so that each call does not need one of its own.
pub fn on_a_wasm_thread<R: Send>(test: impl FnOnce() -> R + Send) -> R {
    crate::wasm::on_a_deep_stack(test).expect("a thread can be started")
}

/// The entries that make `wasm` the module called `name`: its parts, then its activation.
pub fn install(name: &str, wasm: &[u8], expected_generation: u64) -> impl Iterator<Item = Kind> {
    let activate = pb::Activate {
        name: name.into(),
        expected_generation,
        hash: ModuleHash::of(wasm).0.to_vec().into(),
        proposed_by: "balsa-0".into(),
        source: pb::Source::Files.into(),
        ..pb::Activate::default()
    };
    uploads(wasm).chain([Kind::Activate(activate)])
}

/// The entries that upload `wasm`.
pub fn uploads(wasm: &[u8]) -> impl Iterator<Item = Kind> {
    upload_parts(ModuleHash::of(wasm), wasm.to_vec().into()).map(Kind::Upload)
}

/// Methods of [`tape`], in the order of its method table.
const TAPE_METHODS: [(&str, u32); 9] = [
    ("Put", COMMAND),
    ("Delete", COMMAND),
    ("Fail", COMMAND),
    ("Trap", COMMAND),
    ("Spin", COMMAND),
    ("Big", COMMAND),
    ("Now", COMMAND),
    ("Get", QUERY),
    ("Sneak", QUERY),
];

/// A module in a page of WAT, whose bytes never change with a compiler: service
/// `tape.v1.<service>`, with `string text` in and out.
///
/// `Put "k=v"` (one letter of key) answers with the value before; `Delete "k"`; `Get "k"`;
/// `Big "n"` puts n under n and answers with n KiB; `Now` answers with 48 bytes of context. `Fail`,
/// `Trap` and `Spin` put first, and then end in a status, a trap, and a loop without end; `Sneak`
/// is a query that puts. `salt` changes the hash of the module and nothing else.
pub fn tape(service: &str, salt: &str) -> Vec<u8> {
    Tape { service, salt, ..Tape::default() }.wasm()
}

/// What may differ from one [`tape`] to another.
#[derive(Debug, Clone, Copy)]
pub struct Tape<'a> {
    pub service: &'a str,
    pub salt: &'a str,
    pub version: &'a str,
    /// What its `balsa_init` and `balsa_migrate` do: "" (it has none), `ok` (puts the old version
    /// under `m`, or `i` under `i`), and after the same write `refuse`, `trap`, `spin`, or `flood`
    /// (writes without end). Or instructions in parentheses, which have a table.
    pub migrate: &'a str,
    /// The import whose result `Now` returns: `context`, `caller`, `claims` or `metadata`.
    pub now: &'a str,
    /// Whether it has an alarm. `Put "@=.."` sets it to the value, 8 bytes. The alarm adds a letter
    /// to what is under `n`. Then it traps if there is something under `t`, and refuses if under
    /// `r`.
    pub alarm: bool,
    /// Steps of its backfill, which `balsa_init` and `balsa_migrate` begin unless `migrate` says
    /// what they do; 0: it has none. Each puts its number under `b`, in 4 bytes, and then traps if
    /// there is something under `t`.
    pub backfill: u32,
    /// Bytes that make it larger.
    pub padding: usize,
    /// An encoded `balsa.module.v1.Declaration`.
    pub declaration: Option<&'a [u8]>,
    /// An encoded `FileDescriptorSet` with more messages.
    pub files: &'a [u8],
}

impl Default for Tape<'_> {
    fn default() -> Self {
        let (service, version) = ("Tape", "0.1.0");
        Self {
            service,
            salt: "",
            version,
            migrate: "",
            now: "context",
            alarm: false,
            backfill: 0,
            padding: 0,
            declaration: None,
            files: &[],
        }
    }
}

impl Tape<'_> {
    pub fn wasm(&self) -> Vec<u8> {
        let text = TAPE.trim_end().strip_suffix(')').expect("the text below is a module");
        let migrate = match (self.backfill, self.migrate) {
            (0, "") => String::new(),
            (0, code) if code.starts_with('(') => format!(
                "{} (table 1 10 funcref) (func $code (result i32) {code} (i32.const 0))",
                TAPE_MIGRATE.replace("HOW", "code")
            ),
            (0, how) => TAPE_MIGRATE.replace("HOW", how),
            (steps, how) => {
                let how = if how.is_empty() { "begin" } else { how };
                let backfill = TAPE_BACKFILL.replace("STEPS", &steps.to_string());
                TAPE_MIGRATE.replace("HOW", how) + &backfill
            }
        };
        let mut text = text.replace(r#""context""#, &format!("{:?}", self.now));
        if self.backfill > 0 {
            text = text.replacen("(memory", &format!("{TAPE_BACKFILL_IMPORT} (memory"), 1);
        }
        if self.alarm {
            text = text.replacen("(memory", &format!("{TAPE_ALARM_IMPORTS} (memory"), 1);
            text = text.replace(";; put\n", "(call $set_alarm)\n") + TAPE_ALARM;
        }
        let mut wasm = wat::parse_str(format!("{text}{migrate})")).expect("so it still is one");
        let mut section = ModuleSection {
            version: self.version.into(),
            request_metadata: Vec::from_iter((self.now == "metadata").then(|| "x-tenant".into())),
            declaration: self.declaration.map(Vec::from),
            ..ModuleSection::of_service("tape", self.service, &TAPE_METHODS, false)
        };
        section.file_descriptor_set.extend(self.files);
        let section = prost::Message::encode_to_vec(&section);
        append_section(&mut wasm, "balsa.module", &section);
        append_section(&mut wasm, "salt", self.salt.as_bytes());
        append_section(&mut wasm, "padding", &vec![b'.'; self.padding]);
        wasm
    }
}

/// The request lies at 0: tag, length, then at 2 the text. An answer is built at 4096 in the same
/// form.
const TAPE: &str = r#"
(module
  (import "balsa_v1" "input_read" (func $input_read (param i32 i32 i32)))
  (import "balsa_v1" "output" (func $output (param i32 i32)))
  (import "balsa_v1" "get" (func $get (param i32 i32 i32 i32) (result i64)))
  (import "balsa_v1" "put" (func $put (param i32 i32 i32 i32)))
  (import "balsa_v1" "delete" (func $delete (param i32 i32) (result i32)))
  (import "balsa_v1" "context" (func $context (param i32 i32) (result i32)))
  (memory (export "memory") 2)
  (func (export "balsa_abi_1"))

  (func $answer_value_of_key (result i32)
    (local $len i32)
    (local.set $len (i32.wrap_i64 (call $get (i32.const 2) (i32.const 1) (i32.const 4098)
    (i32.const 127))))
    (if (i32.lt_s (local.get $len) (i32.const 0))
      (then (call $output (i32.const 4096) (i32.const 0)) (return (i32.const 0))))
    (i32.store8 (i32.const 4096) (i32.const 10))
    (i32.store8 (i32.const 4097) (local.get $len))
    (call $output (i32.const 4096) (i32.add (local.get $len) (i32.const 2)))
    (i32.const 0))

  (func $put_text (param $len i32)
    (call $put (i32.const 2) (i32.const 1) (i32.const 4) (i32.sub (local.get $len) (i32.const 4))))

  (func (export "balsa_call") (param $method i32) (param $len i32) (result i32)
    (call $input_read (i32.const 0) (i32.const 0) (local.get $len))
    (block $sneak (block $get (block $now (block $big (block $spin (block $trap (block $fail
    (block $delete (block $put
      (br_table $put $delete $fail $trap $spin $big $now $get $sneak (local.get $method)))
      ;; put
      (drop (call $answer_value_of_key))
      (call $put_text (local.get $len))
      (return (i32.const 0)))
    ;; delete
    (drop (call $answer_value_of_key))
    (drop (call $delete (i32.const 2) (i32.const 1)))
    (return (i32.const 0)))
    ;; fail: FAILED_PRECONDITION, "no"
    (call $put_text (local.get $len))
    (i64.store (i32.const 4096) (i64.const 0x6f6e02120908))
    (call $output (i32.const 4096) (i32.const 6))
    (return (i32.const 9)))
    ;; trap
    (call $put_text (local.get $len))
    (unreachable))
    ;; spin
    (call $put_text (local.get $len))
    (loop $again (br $again))
    (unreachable))
    ;; big
    (call $put (i32.const 2) (i32.const 1) (i32.const 2) (i32.const 1))
    (call $output (i32.const 4096)
      (i32.mul (i32.const 1024) (i32.sub (i32.load8_u (i32.const 2)) (i32.const 48))))
    (return (i32.const 0)))
    ;; now
    (drop (call $context (i32.const 4098) (i32.const 48)))
    (i32.store16 (i32.const 4096) (i32.const 0x300a))
    (call $output (i32.const 4096) (i32.const 50))
    (return (i32.const 0)))
    ;; get
    (return (call $answer_value_of_key)))
    ;; sneak
    (call $put_text (local.get $len))
    (i32.const 0))
)
"#;

/// Both write before they end, so that a test sees what is rolled back. `HOW` is the name of a
/// function below.
const TAPE_MIGRATE: &str = r#"
  (func (export "balsa_init") (result i32)
    (i32.store8 (i32.const 8192) (i32.const 105))
    (call $note (i32.const 105) (i32.const 1))
    (call $HOW))
  (func (export "balsa_migrate") (param $len i32) (result i32)
    (call $input_read (i32.const 8192) (i32.const 0) (local.get $len))
    (call $note (i32.const 109) (local.get $len))
    (call $HOW))
  (func $note (param $key i32) (param $len i32)
    (i32.store8 (i32.const 8190) (local.get $key))
    (call $put (i32.const 8190) (i32.const 1) (i32.const 8192) (local.get $len)))
  (func $ok (result i32) (i32.const 0))
  (func $refuse (result i32)
    (i64.store (i32.const 4096) (i64.const 0x6f6e02120908))
    (call $output (i32.const 4096) (i32.const 6))
    (i32.const 9))
  (func $trap (result i32) (unreachable))
  (func $spin (result i32) (loop $again (br $again)) (unreachable))
  (func $flood (result i32)
    (local $n i32)
    (loop $again
      (i32.store (i32.const 8190) (local.get $n))
      (call $put (i32.const 8190) (i32.const 4) (i32.const 8192) (i32.const 1))
      (local.set $n (i32.add (local.get $n) (i32.const 1)))
      (br $again))
    (unreachable))
"#;

/// The second one is only imported.
const TAPE_ALARM_IMPORTS: &str = r#"
  (import "balsa_v1" "alarm" (func $alarm (param i64)))
  (import "balsa_v1" "running" (func $running (result i64)))
"#;

const TAPE_ALARM: &str = r#"
  (func $set_alarm
    (if (i32.eq (i32.load8_u (i32.const 2)) (i32.const 64))
      (then (call $alarm (i64.load (i32.const 4))))))
  (func (export "balsa_alarm") (result i32)
    (local $len i32)
    (i32.store (i32.const 8192) (i32.const 0x40_72_74_6e))
    (local.set $len (i32.wrap_i64 (call $get (i32.const 8192) (i32.const 1) (i32.const 8200)
    (i32.const 100))))
    (if (i32.lt_s (local.get $len) (i32.const 0)) (then (local.set $len (i32.const 0))))
    (i32.store8 (i32.add (i32.const 8200) (local.get $len)) (i32.const 120))
    (call $put (i32.const 8192) (i32.const 1) (i32.const 8200) (i32.add (local.get $len)
    (i32.const 1)))
    (if (i64.ge_s (call $get (i32.const 8193) (i32.const 1) (i32.const 0) (i32.const 0))
    (i64.const 0)) (then unreachable))
    (if (i64.ge_s (call $get (i32.const 8194) (i32.const 1) (i32.const 0) (i32.const 0))
    (i64.const 0)) (then (return (i32.const 9))))
    (i32.const 0))
"#;

const TAPE_BACKFILL_IMPORT: &str =
    r#"(import "balsa_v1" "backfill" (func $backfill (param i32 i32)))"#;

/// A token is the number of steps so far.
const TAPE_BACKFILL: &str = r#"
  (func $begin (result i32)
    (call $backfill (i32.const 0) (i32.const 0))
    (i32.const 0))
  (func (export "balsa_backfill") (param $len i32) (result i32)
    (i32.store16 (i32.const 8190) (i32.const 0x74_62))
    (i32.store (i32.const 8192) (i32.const 0))
    (call $input_read (i32.const 8192) (i32.const 0) (local.get $len))
    (i32.store (i32.const 8192) (i32.add (i32.load (i32.const 8192)) (i32.const 1)))
    (call $put (i32.const 8190) (i32.const 1) (i32.const 8192) (i32.const 4))
    (if (i64.ge_s (call $get (i32.const 8191) (i32.const 1) (i32.const 0) (i32.const 0))
    (i64.const 0)) (then unreachable))
    (if (i32.lt_u (i32.load (i32.const 8192)) (i32.const STEPS))
      (then (call $backfill (i32.const 8192) (i32.const 4))))
    (i32.const 0))
"#;

impl Database {
    /// Makes what has changed in `txn` durable, all together.
    pub fn checkpoint(&mut self, txn: &mut Txn) -> Result<(), storage::Error> {
        let written = self.begin_checkpoint(txn).write()?;
        self.end_checkpoint(txn, written)?;
        Ok(())
    }
}
