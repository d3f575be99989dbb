//! What an author needs after the start: the module's address, and calls to try.

use std::path::Path;

use balsa_engine::wasm::{Inspection, Method, MethodKind};
use prost_reflect::{FieldDescriptor, Kind};

use crate::common::local::Welcome;
use crate::common::output::for_shell;

/// Fields of an example, which should fit a line.
const FIELDS_MAX: usize = 4;

/// There is no `module` if it has failed to build, or was refused. `token_file` is that of a
/// made-up user.
pub(super) fn of(
    module: Option<&Inspection>,
    url: &str,
    page: Option<String>,
    token_file: Option<String>,
) -> Welcome {
    let Some(module) = module else {
        let head =
            format!("The node serves at {url}, without this version. Each save tries again.");
        return Welcome { head, tries: vec!["module list".into(), "call --list".into()] };
    };

    let (name, version) = (&module.metadata.name, &module.metadata.version);
    let mut head = format!("{name} {version} serves at {url}. Each save builds and swaps it.");
    head.extend(page.map(|page| format!("\nOpen its page in a browser: {page}")));

    let caller = token_file.map(|file| format!(" --token-file {}", for_shell(Path::new(&file))));
    let mut tries = Vec::new();
    for kind in [MethodKind::Command, MethodKind::Query] {
        let first = module.methods.iter().find(|it| it.kind == kind && !it.streaming);
        tries.extend(first.map(|method| call(method, caller.as_deref().unwrap_or_default())));
    }
    tries.extend([format!("module rows {name}"), "call --list".into()]);

    Welcome { head, tries }
}

fn call(method: &Method, flags: &str) -> String {
    let request = method.descriptor.input();
    let fields: Vec<_> = request.fields().filter_map(|it| sample(&it)).take(FIELDS_MAX).collect();
    let service = method.descriptor.parent_service();
    let name = format!("{}/{}", service.name(), method.descriptor.name());
    format!("call{flags} {name} '{{{}}}'", fields.join(", "))
}

/// A field with a value in JSON, if it is a text or a number.
fn sample(field: &FieldDescriptor) -> Option<String> {
    let is_alternative = field.containing_oneof().is_some_and(|it| it.fields().len() > 1);
    let value = match field.kind() {
        _ if field.is_list() || is_alternative => return None,
        Kind::Message(_) | Kind::Enum(_) | Kind::Bytes | Kind::Bool => return None,
        Kind::String => "\"hello\"",
        _ => "1",
    };
    Some(format!("\"{}\": {value}", field.name()))
}
