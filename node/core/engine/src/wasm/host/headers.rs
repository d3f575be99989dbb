//! gRPC metadata: the headers of a request, and the headers and trailers of its response.

use balsa_protocol::command::Metadatum;
use balsa_protocol::limits::METADATA_BYTES_MAX;
use wasmtime::{Caller, Linker};

use super::state::of_caller;
use super::{ABI, Guest, Span, bad_host_call, cost, host};
use crate::command::TrapClass;
use crate::wasm::outcome::HostError;
use crate::wasm::run::Run;

/// Names that a module declares, and headers and trailers of one response.
pub(crate) const NAMES_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 64;

/// Names with credentials, and those that gRPC, nodes, proxies or browsers act on. A `-` at the end
/// stands for all that begin like this. A longer list needs a new `APPLY_VERSION`.
const RESERVED: &str = "access-control- alt-svc authorization balsa- cache-control clear-site-data \
    connect- connection content- cookie expires grpc- host keep-alive link location proxy- refresh \
    sec- set-cookie strict-transport-security te trailer trailer- transfer-encoding upgrade vary \
    www-authenticate x-accel- x-content- x-frame- x-sendfile";

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    type Calling<'a> = Caller<'a, Run>;
    linker.func_wrap(ABI, "metadata", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| of_caller(guest, |call| &call.metadata, Span::new(ptr, cap)))
    })?;
    linker.func_wrap(
        ABI,
        "set_metadata",
        |mut caller: Calling<'_>, place: u32, name: u32, name_len: u32, value: u32, len: u32| {
            let (name, value) = (Span::new(name, name_len), Span::new(value, len));
            host(&mut caller, |guest| set(guest, place, name, value))
        },
    )?;
    Ok(())
}

/// The name, if a module may read or set such metadata; else why not.
pub(crate) fn checked(name: &[u8]) -> Result<&str, String> {
    let is_letter = |byte: &u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_' | b'.');
    let is_valid = (1..=NAME_BYTES_MAX).contains(&name.len()) && name.iter().all(is_letter);
    let Some(name) = str::from_utf8(name).ok().filter(|_| is_valid) else {
        let name = name[..name.len().min(NAME_BYTES_MAX)].escape_ascii();
        return Err(format!(
            "the name \"{name}\" is not 1 to {NAME_BYTES_MAX} lower-case letters, digits or `-_.`"
        ));
    };
    let covers = |it: &str| name == it || it.ends_with('-') && name.starts_with(it);
    match RESERVED.split(' ').any(covers) {
        true => Err(format!("the name \"{name}\" is reserved")),
        false => Ok(name),
    }
}

/// Adds a header (`place` 0) or a trailer (1) to the response.
fn set(guest: &mut Guest<'_>, place: u32, name: Span, value: Span) -> Result<(), HostError> {
    guest.begun()?;
    let bytes = name.bytes() + value.bytes();
    guest.meter.charge(cost::SET_METADATA.call + cost::SET_METADATA.byte * bytes)?;
    let wrong = |why: String| bad_host_call(format!("set_metadata: {why}"));
    let (name, value) = (checked(name.of(guest.memory)?).map_err(wrong)?, value.of(guest.memory)?);
    let all = &mut guest.run.metadata;
    let before: usize = all.iter().map(|it| it.name.len() + it.value.len()).sum();
    if all.len() == NAMES_MAX || before as u64 + bytes > METADATA_BYTES_MAX as u64 {
        let text =
            format!("set_metadata: more than {NAMES_MAX} values or {METADATA_BYTES_MAX} bytes");
        return Err(HostError::trap(TrapClass::TooLarge, text));
    }
    let is_text = value.iter().all(|byte| (b' '..=b'~').contains(byte));
    if !is_text || value.trim_ascii() != value {
        let why = "is not printable ASCII, or has a space at an end";
        return Err(wrong(format!("the value of \"{name}\" {why}")));
    }
    if place > 1 {
        return Err(wrong(format!("the place {place} is neither 0 nor 1")));
    }
    let (name, value) = (name.to_owned(), String::from_utf8_lossy(value).into_owned());
    all.push(Metadatum { name, value, is_trailer: place == 1 });
    Ok(())
}
