//! Finds the methods, messages and codes that lines are about.

use balsa_engine::wasm::{Method, Module};
use balsa_protocol::command as pb;
use prost_reflect::{MessageDescriptor, MethodDescriptor};

use crate::Host;

/// The method with this path, or with a path that ends so. Without an exact match, case and `_` do
/// not count, so that a method's name in any language will do.
pub(super) fn method(host: &Host, name: &str) -> Result<Method, String> {
    let modules = host.modules();
    let all = || modules.iter().flat_map(Module::methods);
    let ends = |path: &str, end: &str| {
        path.strip_suffix(end).is_some_and(|rest| rest.is_empty() || rest.ends_with(['/', '.']))
    };
    let loose = |text: &str| text.replace('_', "").to_lowercase();
    let mut found: Vec<_> = all().filter(|it| ends(&it.path, name)).collect();
    if found.is_empty() {
        found.extend(all().filter(|it| ends(&loose(&it.path), &loose(name))));
    }
    match found[..] {
        [one] => Ok(one.clone()),
        [] if modules.is_empty() => Err(format!("no method `{name}`: activate a module first")),
        [] => {
            let names: Vec<_> = all().map(|it| without_package(&it.path)).collect();
            Err(format!("no method `{name}`; there are {}", names.join(", ")))
        }
        _ => {
            let paths: Vec<_> = found.iter().map(|it| &*it.path).collect();
            Err(format!("`{name}` can be {}", paths.join(" or ")))
        }
    }
}

/// `Service/Method`
pub(super) fn without_package(path: &str) -> &str {
    path.rsplit_once('.').map_or(path, |(_, rest)| rest)
}

pub(super) fn module(host: &Host, name: &str) -> Result<Module, String> {
    let modules = host.modules();
    modules.iter().find(|module| module.name() == name).cloned().ok_or_else(|| {
        let names: Vec<_> = modules.iter().map(Module::name).collect();
        format!("no module `{name}` is among the active ones: {names:?}")
    })
}

/// The message with which a gRPC target answers to this handler.
pub fn answer_type(module: &Module, handler: &str) -> Option<MessageDescriptor> {
    let declared = module.needs().answers.iter().find(|it| it.name == handler)?;
    module
        .value_type(declared)
        .or_else(|| module.needs().clients.get_message_by_name(&declared.value))
}

/// The method that an effect calls, if it is one of gRPC that its module describes.
pub(super) fn of_effect(host: &Host, effect: &pb::Effect) -> Option<MethodDescriptor> {
    let module =
        module(host, &effect.module).ok().filter(|_| effect.method == balsa_sdk::abi::GRPC)?;
    let (service, name) = effect.path.strip_prefix('/')?.split_once('/')?;
    let pools = [&module.needs().clients, module.descriptors()];
    let service = pools.iter().find_map(|pool| pool.get_service_by_name(service))?;
    service.methods().find(|method| method.name() == name)
}

/// The message that answers an effect. One that is withdrawn has lost its path.
pub(super) fn response_to(host: &Host, effect: &pb::Effect) -> Option<MessageDescriptor> {
    let declared = || answer_type(&module(host, &effect.module).ok()?, &effect.handler);
    of_effect(host, effect).map(|method| method.output()).or_else(declared)
}

pub(super) fn code_name(code: u32) -> &'static str {
    balsa_protocol::code_name(code.cast_signed().into())
}

pub(super) fn code(name: &str) -> Result<u32, String> {
    let code = (0..=16).find(|code| code_name(*code) == name);
    code.ok_or_else(|| format!("`{name}` is not a code of gRPC, such as NOT_FOUND"))
}
