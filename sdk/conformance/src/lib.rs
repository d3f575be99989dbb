//! The one runner of conformance scripts, so that hosts and languages cannot drift apart.
//!
//! A script is a golden file in a module's `conformance/`: calls and their replies.
//! `modules/counter/conformance/README` explains the format.

mod native;

use std::error::Error;
use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};

use balsa_sdk::Status;
pub use balsa_sdk::testing::scripted::{Ended, Export, Occasion};
use goldenscript::Command;
pub use native::run_natively;
use prost::Message;
use prost_reflect::{DescriptorPool, DynamicMessage, MessageDescriptor, MethodDescriptor};

/// An error means that a script could not run, or has other replies.
pub type Result<T> = std::result::Result<T, Box<dyn Error>>;

/// The random bytes of all calls.
pub const RANDOM: [u8; 32] = [9; 32];

/// How `balsa_sdk` begins, and C repeats, the message about a request that does not decode. What
/// follows is the decoder's.
const UNDECODABLE: &str = "the request does not decode";

/// A module in a host. It begins at index 0, with an empty state.
pub trait Subject {
    /// Runs an export, at the next index unless it is a query.
    fn run(&mut self, export: Export, occasion: &Occasion) -> Result<Ended>;
    /// The stored keys and values, in order.
    fn rows(&self) -> Vec<(&[u8], &[u8])>;
}

/// The scripts of the module in this folder of the repository, in the order of their names.
pub fn scripts(folder: &str) -> Result<Vec<PathBuf>> {
    let folder =
        Path::new(env!("CARGO_MANIFEST_DIR")).join("../..").join(folder).join("conformance");
    let entries =
        fs::read_dir(&folder).map_err(|error| format!("{}: {error}", folder.display()))?;
    let mut files = entries.map(|entry| Ok(entry?.path())).collect::<Result<Vec<_>>>()?;
    files.retain(|file| !file.ends_with("README"));
    files.sort();
    assert!(!files.is_empty(), "{} has no scripts", folder.display());
    Ok(files)
}

/// Runs the lines of one script.
#[derive(Debug)]
pub struct Runner<S> {
    subject: S,
    descriptors: DescriptorPool,
    occasion: Occasion,
}

impl<S: Subject> goldenscript::Runner for Runner<S> {
    type Command = Command;

    fn run(&mut self, command: &Command, _: &goldenscript::Context) -> Result<String> {
        let mut args = command.consume_args();
        if let Some(at) = args.take_key("at") {
            self.occasion.time_ms = at.parse()?;
            self.occasion.running_ms = self.occasion.time_ms;
        }
        let parts = [args.take_key("caller"), args.take_key("role")];
        self.occasion.caller = parts.into_iter().flatten().collect::<Vec<_>>().join("\n");
        self.occasion.claims = args.take_key("claims").unwrap_or_default().to_owned();
        let words: Vec<_> = std::iter::from_fn(|| args.next_pos().map(str::to_owned)).collect();
        args.reject_next()?;
        match (command.name.as_str(), words.as_slice()) {
            ("call", [method, json]) => self.run_json(method, json),
            ("bytes", [method, hex]) => self.run_bytes(method, &bytes(hex)?),
            ("init", []) => self.enter(Export::Init, None),
            ("migrate", [from]) => self.enter(Export::Migrate(from), None),
            // An alarm that runs is no longer set, whether or not it cancels itself.
            ("alarm", []) => Ok(self.enter(Export::Alarm, None)?.replace("  alarm at 0\n", "")),
            ("backfill", []) => self.enter(Export::Backfill, None),
            ("dump", []) => Ok(self.dump()),
            (name, _) => {
                Err(format!("no such command, or not with these arguments: {name}").into())
            }
        }
    }
}

impl<S: Subject> Runner<S> {
    /// Creates a runner for a module with these descriptors.
    pub fn new(subject: S, descriptors: DescriptorPool) -> Self {
        let (time_ms, running_ms) = (1_700_000_000_123, 1_700_000_000_000);
        Self {
            subject,
            descriptors,
            occasion: Occasion { time_ms, running_ms, ..Occasion::default() },
        }
    }

    /// Runs a script, and fails at the first reply that differs. Never updates the file.
    pub fn compare(&mut self, file: &Path) -> Result<()> {
        let script = fs::read_to_string(file)?;
        let found = goldenscript::generate(self, &script)?;
        let [expected, found] = [&script, &found].map(|text| text.lines().chain(["the end"]));
        match (1..).zip(expected.zip(found)).find(|(_, (expected, found))| expected != found) {
            Some((line, (expected, found))) => {
                Err(format!("{}:{line}: `{found}` in place of `{expected}`", file.display()).into())
            }
            None => Ok(()),
        }
    }

    /// Calls a method, and returns the lines of its reply.
    pub fn run_bytes(&mut self, method: &str, request: &[u8]) -> Result<String> {
        let descriptor = self.descriptor(method)?;
        let path = format!("/{}/{method}", descriptor.parent_service().full_name());
        self.enter(Export::Call(&path, request), Some(descriptor))
    }

    /// The state, with a line for each row.
    pub fn dump(&self) -> String {
        let mut text = String::new();
        for (key, value) in self.subject.rows() {
            writeln!(text, "{} = {}", key.escape_ascii(), value.escape_ascii())
                .expect("a String takes everything");
        }
        if text.is_empty() { "(empty)\n".into() } else { text }
    }

    fn run_json(&mut self, method: &str, json: &str) -> Result<String> {
        let mut json = serde_json::Deserializer::from_str(json);
        let request = DynamicMessage::deserialize(self.descriptor(method)?.input(), &mut json)?;
        self.run_bytes(method, &request.encode_to_vec())
    }

    fn enter(&mut self, export: Export, method: Option<MethodDescriptor>) -> Result<String> {
        let ended = self.subject.run(export, &self.occasion)?;
        let mut said = String::new();
        for message in &ended.sent {
            let method = method.as_ref().ok_or("only methods send messages")?;
            writeln!(said, "message {}", json(method.output(), message)?)?;
        }
        match (ended.result, method.filter(|it| !it.is_server_streaming())) {
            (Ok(response), Some(method)) => {
                writeln!(said, "ok {}", json(method.output(), &response)?)?
            }
            (Ok(_), None) => said.push_str("ok\n"),
            (Err(status), _) => return Ok(said + &self.shown(&status)?),
        }
        if let Some(time_ms) = ended.alarm_ms {
            writeln!(said, "  alarm at {time_ms}")?;
        }
        if let Some(token) = ended.backfill {
            writeln!(said, "  backfill from '{}'", token.escape_ascii())?;
        }
        Ok(said)
    }

    /// The method of this name, whichever service it belongs to.
    fn descriptor(&self, name: &str) -> Result<MethodDescriptor> {
        let mut services = self.descriptors.services();
        let found = services.find_map(|service| service.methods().find(|it| it.name() == name));
        found.ok_or_else(|| format!("no method {name}").into())
    }

    /// The code, the message, and details on lines of their own.
    fn shown(&self, status: &Status) -> Result<String> {
        let message = Some(status.message()).filter(|it| !it.starts_with(UNDECODABLE));
        let mut text = format!("{:?}: {}\n", status.code(), message.unwrap_or(UNDECODABLE));
        for detail in status.details() {
            let name = detail.type_url.rsplit('/').next().unwrap_or_default();
            let message = self.descriptors.get_message_by_name(name);
            let message = message.ok_or("a detail of the module's own types")?;
            writeln!(text, "  {name} {}", json(message, &detail.value)?)?;
        }
        Ok(text)
    }
}

fn json(descriptor: MessageDescriptor, message: &[u8]) -> Result<String> {
    Ok(serde_json::to_string(&DynamicMessage::decode(descriptor, message)?)?)
}

/// `0a 01 61` is three bytes, `6e*256` one of them 256 times.
fn bytes(text: &str) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    for word in text.split_whitespace() {
        let (hex, times) = word.split_once('*').unwrap_or((word, "1"));
        let pairs = hex
            .as_bytes()
            .chunks(2)
            .map(|pair| Ok(u8::from_str_radix(std::str::from_utf8(pair)?, 16)?));
        bytes.extend(pairs.collect::<Result<Vec<_>>>()?.repeat(times.parse()?));
    }
    Ok(bytes)
}
