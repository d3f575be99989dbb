//! The one instance of QuickJS: its code, its stack and its garbage.

use std::cell::Cell;
use std::ffi::{CString, c_void};
use std::{ptr, slice};

use rquickjs_sys as q;

use super::{Js, Result, Thrown, heap};

/// The stack in linear memory, as the script `cargo` links it.
const STACK_BYTES: usize = 320 * 1024;
/// What is left of it for code that does not look at the limit of QuickJS.
const SPARE_BYTES: usize = 64 * 1024;
/// What a call allocates before cycles are first collected. That visits every object.
const UNCOLLECTED_BYTES: usize = 2 * 1024 * 1024;

/// Missing ones are `undefined`.
pub(crate) type Arguments = [Js; 4];
/// A function for JavaScript.
pub(crate) type Native = fn(&Arguments) -> Result;

thread_local! {
    static CONTEXT: Cell<*mut q::JSContext> = const { Cell::new(ptr::null_mut()) };
    static REJECTION: Cell<Option<Js>> = const { Cell::new(None) };
    static NATIVES: Cell<&'static [(&'static str, Native)]> = const { Cell::new(&[]) };
}

#[inline]
pub(super) fn context() -> *mut q::JSContext {
    let context = CONTEXT.get();
    if context.is_null() { start() } else { context }
}

#[cold]
#[inline(never)]
fn start() -> *mut q::JSContext {
    let runtime = unsafe { q::JS_NewRuntime2(&heap::FUNCTIONS, ptr::null_mut()) };
    assert!(!runtime.is_null(), "QuickJS does not start");
    let context = unsafe { q::JS_NewContext(runtime) };
    assert!(!context.is_null(), "QuickJS does not start");
    unsafe { q::JS_SetHostPromiseRejectionTracker(runtime, Some(rejected), ptr::null_mut()) };
    CONTEXT.set(context);
    limit_stack(STACK_BYTES);
    context
}

fn runtime() -> *mut q::JSRuntime {
    unsafe { q::JS_GetRuntime(context()) }
}

/// Beyond so many bytes of the stack in linear memory, QuickJS throws a `RangeError`.
pub(crate) fn limit_stack(bytes: usize) {
    unsafe { q::JS_SetMaxStackSize(runtime(), bytes.min(STACK_BYTES - SPARE_BYTES) as _) };
}

/// Where a test host finds the functions that run.
pub(crate) fn frame_layout() -> [u32; 14] {
    unsafe extern "C" {
        /// From quickjs.patch.
        fn JS_GetFrameLayout(runtime: *mut q::JSRuntime, layout: &mut [u32; 14]);
    }
    let mut layout = [0; 14];
    unsafe { JS_GetFrameLayout(runtime(), &mut layout) };
    layout
}

/// Whether a callback of a promise waits.
pub(crate) fn has_jobs() -> bool {
    unsafe { q::JS_IsJobPending(runtime()) }
}

/// Takes the reason of the first promise that was rejected.
pub(crate) fn take_rejection() -> Option<Js> {
    REJECTION.take()
}

unsafe extern "C" fn rejected(
    context: *mut q::JSContext,
    _promise: q::JSValue,
    reason: q::JSValue,
    _is_handled: bool,
    _: *mut c_void,
) {
    REJECTION.set(REJECTION.take().or(unsafe { Js::own(q::JS_DupValue(context, reason)) }.ok()));
}

/// Returns the bytecode of a script.
pub(crate) fn compile(source: &[u8]) -> Result<Vec<u8>> {
    let terminated = [source, &[0]].concat();
    let flags = (q::JS_EVAL_FLAG_STRICT | q::JS_EVAL_FLAG_COMPILE_ONLY) as i32;
    let (start, file) = (terminated.as_ptr().cast(), c"bundle.js".as_ptr());
    let code = unsafe { Js::own(q::JS_Eval(context(), start, source.len() as _, file, flags)) }?;
    let (mut len, flags) = (0, (q::JS_WRITE_OBJ_BYTECODE | q::JS_WRITE_OBJ_STRIP_SOURCE) as i32);
    let start = unsafe { q::JS_WriteObject(context(), &mut len, code.0, flags) };
    if start.is_null() {
        return Err(Thrown);
    }
    // SAFETY: it has `len` bytes, and is never freed.
    Ok(unsafe { slice::from_raw_parts(start, len as usize) }.to_vec())
}

/// Runs a script.
///
/// # Safety
/// `bytecode` is from [`compile`]. QuickJS does not verify it.
pub(crate) unsafe fn run(bytecode: &[u8]) -> Result {
    let (len, flags) = (bytecode.len() as _, q::JS_READ_OBJ_BYTECODE as i32);
    let code = unsafe { Js::own(q::JS_ReadObject(context(), bytecode.as_ptr(), len, flags)) }?;
    unsafe { Js::own(q::JS_EvalFunction(context(), code.into_raw())) }
}

/// Prepares the snapshot, with so many free bytes.
pub(crate) fn seal(free_bytes: usize) {
    unsafe extern "C" {
        /// From quickjs-fuel.patch.
        fn JS_KeepUsualShapes(context: *mut q::JSContext);
    }
    unsafe { JS_KeepUsualShapes(context()) };
    // Unless QuickJS has a trace already, it makes one for any value that is thrown, like a Status.
    Js::catch(super::type_error(""));
    unsafe { q::JS_RunGC(runtime()) };
    heap::seal(runtime(), free_bytes);
    let used_bytes = core::arch::wasm32::memory_size::<0>() << 16;
    unsafe { q::JS_SetGCThreshold(runtime(), (used_bytes + UNCOLLECTED_BYTES) as _) };
}

/// Returns an object with these functions, which replace any earlier ones.
pub(crate) fn natives(all: &'static [(&'static str, Native)]) -> Result {
    NATIVES.set(all);
    let object = Js::object([])?;
    // QuickJS keeps all types of functions in this union.
    let function = unsafe { q::JSCFunctionType { generic_magic: Some(dispatch) }.generic };
    let kind = q::JSCFunctionEnum_JS_CFUNC_generic_magic;
    for (position, (name, _)) in (0..).zip(all) {
        let text = CString::new(*name).unwrap_or_default();
        let raw =
            unsafe { q::JS_NewCFunction2(context(), function, text.as_ptr(), 4, kind, position) };
        object.set(name, unsafe { Js::own(raw) }?)?;
    }
    Ok(object)
}

unsafe extern "C" fn dispatch(
    _: *mut q::JSContext,
    _: q::JSValue,
    _: i32,
    arguments: *mut q::JSValue,
    position: i32,
) -> q::JSValue {
    // SAFETY: QuickJS pads them to the function's length of 4, and keeps them until this returns.
    let arguments = unsafe { &*arguments.cast::<Arguments>() };
    NATIVES.get()[position as usize].1(arguments).map_or(q::JS_EXCEPTION, Js::into_raw)
}
