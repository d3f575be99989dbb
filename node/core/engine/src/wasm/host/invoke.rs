//! Calls of other modules.

use balsa_protocol::limits::{METHOD_BYTES_MAX, RESULT_BYTES_MAX};
use bytes::Bytes;
use wasmtime::{Caller, Linker};

use super::state::{deliver, of_caller};
use super::{ABI, Guest, Span, bad_host_call, cost, host};
use crate::command::{Outcome, TrapClass};
use crate::wasm::call::{Call, CallResult};
use crate::wasm::nested::{MODULES_MAX, Nesting};
use crate::wasm::outcome::{HostError, frame};
use crate::wasm::run::Run;
use crate::wasm::stack;

pub(super) fn link(linker: &mut Linker<Run>) -> wasmtime::Result<()> {
    type Calling<'a> = Caller<'a, Run>;
    linker.func_wrap(
        ABI,
        "invoke",
        |mut caller: Calling<'_>, path, path_len, request, request_len, buf, cap| {
            let (path, request) = (Span::new(path, path_len), Span::new(request, request_len));
            let stack_slots = stack::in_use(&mut caller);
            host(&mut caller, |guest| {
                invoke(guest, path, request, Span::new(buf, cap), stack_slots)
            })
        },
    )?;
    linker.func_wrap(ABI, "origin", |mut caller: Calling<'_>, ptr: u32, cap: u32| {
        host(&mut caller, |guest| of_caller(guest, Call::origin, Span::new(ptr, cap)))
    })?;
    Ok(())
}

fn invoke(
    guest: &mut Guest<'_>,
    path: Span,
    request: Span,
    buf: Span,
    stack_slots: u32,
) -> Result<i64, HostError> {
    guest.begun()?;
    guest.meter.charge(cost::INVOKE.call + cost::INVOKE.byte * (path.bytes() + request.bytes()))?;
    guest.may_reach("invoke")?;
    buf.of(guest.memory)?;
    let (path, request) = (path.of(guest.memory)?, request.of(guest.memory)?);
    let Some(path) = str::from_utf8(path).ok().filter(|path| path.len() <= METHOD_BYTES_MAX) else {
        let why = format!("invoke: a path is UTF-8 of at most {METHOD_BYTES_MAX} bytes");
        return Err(bad_host_call(why));
    };
    let call = inherited(guest.run, path, request, guest.meter.0, stack_slots)?;
    let Some(callees) = &guest.run.call.callees else {
        return Err(bad_host_call("invoke: this module runs without others"));
    };
    let result = callees.call(path, call, &mut *guest.run.state)?;
    if let Some(sampler) = &mut guest.run.sampler {
        sampler.callee = Some((path.into(), result.profile.clone()));
    }
    let paid = guest.meter.charge(result.fuel_used + cost::callee_memory(result.memory_bytes));
    let (code, bytes) = returned(guest.run, path, result)?;
    paid?;
    reply(guest, code, bytes.into(), buf)
}

/// A call with all that the callee gets from its caller.
fn inherited(
    run: &Run,
    path: &str,
    request: &[u8],
    fuel: u64,
    stack_slots: u32,
) -> Result<Call, HostError> {
    let (caller, depth, size) = (&run.call, run.call.depth() + 1, request.len());
    if depth == MODULES_MAX {
        let why = format!("invoke: {path} would be more than {MODULES_MAX} modules deep");
        return Err(bad_host_call(why));
    }
    if size > RESULT_BYTES_MAX {
        let why = format!("invoke: a request of {size} bytes; at most {RESULT_BYTES_MAX}");
        return Err(HostError::trap(TrapClass::TooLarge, why));
    }
    let nesting = Nesting {
        stack_slots,
        depth,
        origin: caller.origin().to_owned(),
        is_replicated: caller.is_replicated(),
        written_bytes: run.written.bytes,
    };
    Ok(Call {
        input: Bytes::copy_from_slice(request),
        context: caller.context,
        surroundings: caller.surroundings.clone(),
        fuel,
        access: caller.access,
        is_scout: caller.is_scout,
        nesting: Some(Box::new(nesting)),
        cause: caller.cause.clone(),
        uses_names: caller.uses_names,
        salt: caller.salt.clone(),
        ..Call::none()
    })
}

/// The callee's code, with its message or status. Any other end is the caller's too: it could not
/// go on after a trap, since some of the work before a trap is not paid for.
fn returned(run: &mut Run, path: &str, result: CallResult) -> Result<(u32, Bytes), HostError> {
    if let Some(why) = result.interrupted {
        return Err(why.into());
    }
    run.written.bytes = result.written.bytes;
    let detail = result.trap_detail.unwrap_or_default();
    match result.outcome {
        Outcome::Ok(message) => {
            run.written.effects.extend(result.written.effects);
            Ok((0, message))
        }
        Outcome::Status(status) => Ok((status.code, status.details)),
        Outcome::Trap(class) => {
            run.logs.panic = result.panic;
            Err(HostError::trap(class, format!("{detail}\n{}", frame(path))))
        }
        Outcome::Refused(refusal) => Err(HostError::Refused(refusal, detail)),
    }
}

/// Hands `bytes` over as `get` does. Returns their length, with a gRPC code in the upper half.
pub(super) fn reply(
    guest: &mut Guest<'_>,
    code: u32,
    bytes: Vec<u8>,
    buf: Span,
) -> Result<i64, HostError> {
    Ok(i64::from(code) << 32 | deliver(guest, bytes, buf, cost::INVOKE.byte)?)
}
