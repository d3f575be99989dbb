//! Runs the functions of a module: what they may do, and what becomes of their exceptions.

use std::cell::Cell;

use balsa_sdk::{Any, Context, Status, dynamic, private};

use crate::definition;
use crate::js::{Js, Result, Thrown, engine, range_error, type_error};

/// What the running code is.
#[derive(Clone, Copy)]
pub(crate) enum Mode {
    TopLevel,
    /// Its result must depend only on its arguments.
    Pure,
    Query,
    Command,
}

thread_local! {
    static MODE: Cell<Mode> = const { Cell::new(Mode::TopLevel) };
}

/// The context, if the running code may read.
pub(crate) fn reading() -> Result<Context> {
    match MODE.get() {
        Mode::Query | Mode::Command => Ok(private::context()),
        Mode::TopLevel => Err(type_error(
            "top-level code runs at the build, where there is no state, time or randomness: move \
             this into a method, or into `init`",
        )),
        Mode::Pure => Err(type_error(
            "the keys of an index and the upgrade of a value cannot use state, time or randomness",
        )),
    }
}

/// The context, if the running code may write.
pub(crate) fn writing() -> Result<Context> {
    match MODE.get() {
        Mode::Query => Err(type_error("a query or an invariant cannot write")),
        _ => reading(),
    }
}

/// Calls a function of the module.
pub(crate) fn run<const N: usize>(mode: Mode, function: &Js, arguments: [&Js; N]) -> Result {
    let outer = MODE.replace(mode);
    let result = function.call(arguments);
    MODE.set(outer);
    expect_finished(&result);
    result
}

/// Traps if the code that has had this result has left work, or an error, in a promise.
pub(crate) fn expect_finished(result: &Result) {
    const WHY: &str = "a module cannot use a promise or an async function, because a transaction \
                       waits for nothing: use an effect or a timer";
    if let Some(reason) = engine::take_rejection() {
        dynamic::trap(&format!("{}\nThis error was in a promise, and {WHY}", traced(&reason)));
    }
    if result.as_ref().is_ok_and(|it| it.is_promise() || engine::has_jobs()) {
        dynamic::trap(WHY);
    }
}

/// Traps with the error, which no `catch` can prevent. In top-level code, it does nothing.
pub(crate) fn fail(error: &Js) -> Result {
    match MODE.get() {
        Mode::TopLevel => Ok(Js::UNDEFINED),
        _ => dynamic::trap(&traced(error)),
    }
}

/// Throws the status.
impl From<Status> for Thrown {
    #[cold]
    fn from(status: Status) -> Self {
        status_to_js(&status).map_or_else(|thrown| thrown, Js::throw)
    }
}

/// Catches a status, and traps on any other exception.
impl From<Thrown> for Status {
    #[cold]
    fn from(thrown: Thrown) -> Self {
        status_from_js(Js::catch(thrown)).unwrap_or_else(|thrown| crash(thrown))
    }
}

pub(crate) fn status_to_js(status: &Status) -> Result {
    let Some(module) = definition::defined() else { return Err(type_error(status.message())) };
    let details = Js::array(status.details().iter().map(|detail| {
        Js::object([("typeUrl", Js::text(&detail.type_url)?), ("value", Js::bytes(&detail.value)?)])
    }))?;
    let code = Js::from(status.code() as usize);
    module.status.construct([&code, &Js::text(status.message())?, &details])
}

fn status_from_js(error: Js) -> Result<Status> {
    if !definition::defined().map_or(Ok(false), |module| error.is_instance_of(&module.status))? {
        return Err(error.throw());
    }
    let code @ 1..=16 = error.get("code")?.to_u32()? else {
        return Err(range_error("the code of a Status is from 1 to 16"));
    };
    let mut status = Status::new(dynamic::code(code), error.get("message")?.shown()?);
    for detail in error.get("details")?.elements()? {
        let type_url = detail.get("typeUrl")?.to_text()?;
        status = status.with_any(Any { type_url, value: detail.get("value")?.to_bytes()? });
    }
    Ok(status)
}

/// Traps with the pending exception and its trace.
#[cold]
pub(crate) fn crash(thrown: Thrown) -> ! {
    dynamic::trap(&traced(&Js::catch(thrown)))
}

fn traced(error: &Js) -> String {
    let mut text = error.shown().unwrap_or_else(|_| "an exception that has no text".into());
    if let Ok(Some(trace)) = error.optional("stack", Js::shown) {
        text = format!("{text}\n{trace}");
    }
    // The build adds this function, which knows the lines of TypeScript.
    let mapped = || Js::global().get("__balsaTrace")?.call([&Js::text(&text)?])?.to_text();
    mapped().unwrap_or(text).trim_end().into()
}
