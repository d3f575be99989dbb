//! `balsa module profile METHOD JSON --backup FILE`: where the fuel of one call goes, on real data.
//!
//! It is a short script for the test harness. Nothing in it reads all rows, unless a migration or a
//! new index must be finished before the method can run.

use std::ffi::OsString;
use std::fs;
use std::path::PathBuf;

use balsa_archive::store::Place;
use balsa_engine::wasm::Engine;
use balsa_host::script::{LineResult, Replied, Session};
use balsa_project::Language;
use balsa_protocol::limits::REQUEST_BYTES_MAX;
use balsa_protocol::text;
use serde_json::{Map, Value, json};

use super::script_files::Files;
use crate::common::code::{cache_dir, cache_in, on_a_deep_stack};
use crate::common::{Error, Exit, Terminal, file_error, place, value};

/// JSON is longer than the request that it stands for.
const JSON_BYTES_MAX: usize = 4 * REQUEST_BYTES_MAX;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// package.Service/Method, or the end of it if no other method has the same
    method: String,
    /// The request as protobuf JSON, or a list for a stream of requests; @FILE, or - for standard
    /// input [default: an empty request]
    message: Option<OsString>,
    /// The path or URL of a backup, or - for standard input
    #[arg(long, value_name = "FILE", value_parser = place::input())]
    backup: Place,
    /// The code to run: a project, which is built; a .wasm file; or the name of a module installed
    /// with Balsa [default: the project in this directory, or else the code in the backup]
    #[arg(long, value_name = "DIR|FILE|NAME")]
    module: Option<String>,
    /// The caller, such as token:ann
    #[arg(long = "as", value_name = "CALLER")]
    caller: Option<String>,
    /// The claims of the caller's token, such as '{"tenant":"acme"}'
    #[arg(long, value_name = "JSON", value_parser = claims)]
    claims: Option<Map<String, Value>>,
    /// Also write the stacks to this file, for a flame graph
    #[arg(long, value_name = "FILE")]
    folded: Option<PathBuf>,
    #[command(flatten)]
    decrypt: place::Decrypt,
}

fn claims(text: &str) -> Result<Map<String, Value>, serde_json::Error> {
    balsa_protojson::parse(text.as_bytes()).and_then(serde_json::from_value)
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let call = call_step(args, terminal)?;
    let reply = on_a_deep_stack(|| run_on_backup(&call, args, terminal))?;

    let profile = |part: &str| reply["profile"][part].as_str().unwrap_or_default();
    if let Some(path) = &args.folded {
        let written = fs::write(terminal.directory.join(path), profile("folded"));
        written.map_err(file_error("write", path))?;
    }

    let code = reply["code"].as_str().unwrap_or_default();
    let fuel = reply["fuel"].as_u64().unwrap_or_default();
    let mut summary = format!("{} used {fuel} fuel, and returned {code}", args.method);
    if let Some(message) = reply["message"].as_str() {
        summary += &format!(": {message}");
    }
    terminal.result(&reply, format!("{}{summary}", profile("table")))?;
    Ok(if code == "OK" { Exit::Ok } else { Exit::No })
}

/// The line of a script that makes the call.
fn call_step(args: &Args, terminal: &mut Terminal) -> Result<Value, Error> {
    let mut step = json!({ "call": args.method });
    if let Some(message) = &args.message {
        let bytes = value::read("message", message, JSON_BYTES_MAX, terminal)?;
        let not_json =
            |why: String| failure(format!("the message is not JSON: {why}"), Exit::Usage);
        let decoded = text::decode(&bytes).map_err(|why| not_json(why.to_string()))?;
        let request =
            balsa_protojson::parse(decoded.as_bytes()).map_err(|why| not_json(why.to_string()))?;
        let member = if request.is_array() { "requests" } else { "request" };
        step[member] = request;
    }

    if let Some(caller) = &args.caller {
        step["as"] = json!(caller);
    }
    if let Some(claims) = &args.claims {
        step["claims"] = json!(claims);
    }
    Ok(step)
}

/// Returns the reply to `call`, as a script gets it.
fn run_on_backup(call: &Value, args: &Args, terminal: &mut Terminal) -> Result<Value, Error> {
    let project = Language::of(&terminal.directory).is_ok().then_some(".");
    let source = args.module.as_deref().or(project);
    if source.is_none() {
        terminal.note(
            "running the code in the backup; to see inlined functions of Rust too, name its \
             project with --module",
        );
    }

    let engine = Engine::profiling(cache_in(cache_dir()))?;
    let mut files = Files::new(PathBuf::new(), &args.decrypt, terminal);
    let mut host = files.open_backup(engine, &args.backup)?;
    host.skip_checks();
    let mut session = Session::new(&mut host, &mut files);

    // Waiting would also run overdue timers, and the comparison of each index with all its rows.
    if let Some(source) = source {
        prepare(&mut session, &json!({ "activate": source, "wait": false }))?;
    }
    let reply = reply_to(&mut session, call)?;
    if reply["code"] != "UNAVAILABLE" {
        return Ok(reply);
    }

    let note = "the method is unavailable; finishing migrations and indexes, and calling it again";
    session.environment().terminal.note(note);
    prepare(&mut session, &json!({ "advance": "0s" }))?;
    reply_to(&mut session, call)
}

/// Runs a step that must pass before the call.
fn prepare(session: &mut Session<'_, Files<'_>>, step: &Value) -> Result<(), Error> {
    match session.line(&step.to_string()).verdict {
        LineResult::Passed => Ok(()),
        LineResult::Failed(why) => Err(failure(why, Exit::No)),
        LineResult::Invalid(why) => Err(failure(why, Exit::Usage)),
    }
}

/// A call that traps or runs out of fuel is no error here: it has a profile too.
fn reply_to(session: &mut Session<'_, Files<'_>>, call: &Value) -> Result<Value, Error> {
    match session.line(&call.to_string()) {
        Replied { verdict: LineResult::Invalid(why), .. } => Err(failure(why, Exit::Usage)),
        Replied { json, .. } => serde_json::from_str(&json)
            .map_err(|why| failure(format!("the response cannot be shown: {why}"), Exit::No)),
    }
}

fn failure(why: String, exit: Exit) -> Error {
    Error::Own { error: why.into(), exit }
}
