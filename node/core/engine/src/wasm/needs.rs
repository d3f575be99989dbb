//! What a module declares of its calls and effects. No outcome of an entry depends on it, so what
//! does not decode counts as not declared.

use std::collections::{BTreeMap, BTreeSet};

use balsa_protocol::limits::METHOD_BYTES_MAX;
use balsa_sdk::abi::{Collection, Declaration};
use parking_lot::Mutex;
use prost::Message;
use prost_reflect::{DescriptorPool, MethodDescriptor};

use super::host::ABI;
use super::metadata::Metadata;
use super::services;

/// Undeclared targets that are remembered. Their names may come from requests.
const UNDECLARED_MAX: usize = 8;

/// The methods, targets and tags that a module declares.
#[derive(Debug)]
pub struct Needs {
    /// The methods that it calls, by path, as it was built with them.
    pub calls: BTreeMap<String, MethodDescriptor>,
    /// The targets that it sends to.
    pub targets: BTreeSet<String>,
    /// The type of each handler's tag, as an item with the handler's name.
    pub tags: Vec<Collection>,
    /// The same for the answer, if the handler is one for gRPC.
    pub answers: Vec<Collection>,
    /// The services that it has clients of, for calls and for effects.
    pub clients: DescriptorPool,
    undeclared: Mutex<BTreeSet<String>>,
}

impl Needs {
    /// Reads them from a module's file.
    pub fn of(wasm: &[u8], metadata: &Metadata, imports: &[String]) -> Self {
        let marked = |import: &str, start| match imports.contains(&format!("{ABI}.{import}")) {
            true => marks(wasm, start),
            false => BTreeSet::new(),
        };
        let callees = services::pool(&metadata.callee_descriptor_set).unwrap_or_default();
        let described = |path: String| {
            let (service, name) = path.strip_prefix('/')?.split_once('/')?;
            let service = callees.get_service_by_name(service)?;
            let method = service.methods().find(|method| method.name() == name)?;
            Some((path, method))
        };
        Self {
            calls: marked("invoke", "balsa.calls ").into_iter().filter_map(described).collect(),
            targets: &marked("send", "balsa.sends ") | &marked("send_keyed", "balsa.sends "),
            tags: Declaration::decode(&*metadata.tags).unwrap_or_default().collections,
            answers: Declaration::decode(&*metadata.answers).unwrap_or_default().collections,
            clients: callees,
            undeclared: Mutex::default(),
        }
    }

    /// Notes that the module has asked for an effect.
    pub(crate) fn note_use(&self, target: &str) {
        if self.targets.contains(target) {
            return;
        }
        let mut undeclared = self.undeclared.lock();
        if undeclared.len() < UNDECLARED_MAX {
            undeclared.insert(target.into());
        }
    }

    /// The targets that it has used on this node, and does not declare.
    pub fn undeclared_targets(&self) -> BTreeSet<String> {
        self.undeclared.lock().clone()
    }
}

/// Each name that stands between `<`, followed by `start`, and `>`.
fn marks(wasm: &[u8], start: &str) -> BTreeSet<String> {
    let is_letter = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_./".contains(byte);
    let name = |text: &[u8]| {
        let text = text.strip_prefix(start.as_bytes())?;
        let len = text.iter().take(METHOD_BYTES_MAX + 1).position(|byte| !is_letter(byte))?;
        (len > 0 && text[len] == b'>').then(|| String::from_utf8_lossy(&text[..len]).into_owned())
    };
    wasm.split(|byte| *byte == b'<').filter_map(name).collect()
}
