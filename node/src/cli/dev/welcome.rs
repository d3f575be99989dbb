//! What an author needs after the start: the module's address, and calls to try.

use std::path::PathBuf;

use balsa_engine::wasm::{Inspection, Method, MethodKind};
use prost_reflect::{FieldDescriptor, Kind};

use crate::common::local::Welcome;
use crate::common::output::for_shell;

/// Fields of an example, which should fit a line.
const FIELDS_MAX: usize = 4;
/// Nobody should paste a call with one of these in its name.
const DESTRUCTIVE: [&str; 9] =
    ["Cancel", "Clear", "Delete", "Destroy", "Drop", "Erase", "Purge", "Remove", "Reset"];
/// Ends of the names of fields whose values come from an earlier reply.
const OPAQUE: [&str; 2] = ["cursor", "token"];

/// There is no `module` if it has failed to build, or was refused. `token_file` is that of a
/// made-up user.
pub(super) fn of(
    module: Option<&Inspection>,
    url: &str,
    page: Option<String>,
    token_file: Option<PathBuf>,
) -> Welcome {
    let Some(module) = module else {
        let head =
            format!("The node serves at {url}, without this version. Each save tries again.");
        return Welcome { head, tries: vec!["module list".into(), "call --list".into()] };
    };

    let (name, version) = (&module.metadata.name, &module.metadata.version);
    let mut head = format!("{name} {version} serves at {url}. Each save builds and swaps it.");
    head.extend(page.map(|page| format!("\nOpen its page in a browser: {page}")));

    let caller = token_file.map(|file| format!(" --token-file {}", for_shell(&file)));
    let mut tries = Vec::new();
    for kind in [MethodKind::Command, MethodKind::Query] {
        let first = module.methods.iter().find(|it| it.kind == kind && is_for_a_try(it));
        tries.extend(first.map(|method| call(method, caller.as_deref().unwrap_or_default())));
    }
    tries.extend([format!("module rows {name}"), "call --list".into()]);

    Welcome { head, tries }
}

fn is_for_a_try(method: &Method) -> bool {
    !method.streaming && !DESTRUCTIVE.iter().any(|word| method.descriptor.name().contains(word))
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
        _ if OPAQUE.iter().any(|end| field.name().ends_with(end)) => return None,
        Kind::Message(_) | Kind::Enum(_) | Kind::Bytes | Kind::Bool => return None,
        Kind::String => "\"hello\"",
        _ => "1",
    };
    Some(format!("\"{}\": {value}", field.name()))
}

#[cfg(test)]
mod tests {
    use balsa_engine::testing::module_wasm;

    use super::*;

    #[test]
    fn the_calls_to_try_delete_nothing_and_invent_no_token() {
        let mut store = Inspection::of(&module_wasm("kvstore_wasm")).unwrap();
        store.methods.retain(|it| ["Delete", "List"].contains(&it.descriptor.name()));

        let tries = of(Some(&store), "", None, None).tries;
        assert!(tries[0].starts_with("call KvStore/List '{\"limit\": 1"), "{tries:?}");
        assert!(!tries.concat().contains("Delete") && !tries[0].contains("token"), "{tries:?}");
    }
}
