//! `balsa module inspect FILE` and `check FILE`.
//!
//! `inspect` compiles and runs nothing. `check` is the node's own check: imports, exports,
//! descriptors, sizes, the features of WebAssembly that make a module deterministic, compiling it,
//! and starting it once. It reports the first problem with its remedy.
//!
//! `check` can also compare it with an older file, or have a node review it as the leader would.

use std::path::{Path, PathBuf};

use balsa_engine::wasm::{Method, MethodKind, Needs};
use balsa_project::overflow_warning_around;
use balsa_protocol::Stage;
use balsa_protocol::admin::{ModulePushRequest, StageKind};
use balsa_protocol::ids::ModuleHash;
use balsa_review::{Candidate, Review};
use balsa_server::api::RestPaths;
use bytes::Bytes;
use serde_json::json;

use super::collections;
use super::verdict::{Overrides, Reviewed};
use super::warnings::warnings;
use crate::common::code::{self, engine, load, older, read};
use crate::common::output::BAD;
use crate::common::{Error, Exit, Session, Terminal, push};

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A .wasm file, or a .wasm.zst
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// Also compare it with an older version in this file
    #[arg(long, value_name = "FILE", conflicts_with = "against_cluster")]
    against: Option<PathBuf>,
    /// Also have a node review it, as the leader would before a push
    #[arg(long)]
    against_cluster: bool,
    /// Review it as a push with this flag would
    #[arg(long, requires = "against_cluster")]
    skip_trial: bool,
    #[command(flatten)]
    overrides: Overrides,
}

pub(super) fn inspect(path: &Path, terminal: &mut Terminal) -> Result<Exit, Error> {
    let wasm = read(path, terminal)?;
    let module = code::inspect(path, &wasm)?;
    let (metadata, hash) = (&module.metadata, ModuleHash::of(&wasm).to_string());
    let declaration = metadata.declared().and_then(Result::ok);
    let handlers = metadata.handler_names();
    let needs = Needs::of(&wasm, metadata, &module.imports);
    let calls: Vec<_> = needs.calls.keys().map(|path| &path[1..]).collect();
    let targets: Vec<_> = needs.targets.iter().map(String::as_str).collect();
    if terminal.is_json() {
        let methods = module.methods.iter().map(|method| {
            json!({
                "method": method.path.trim_start_matches('/'), "kind": kind(method),
                "request": method.descriptor.input().full_name(),
                "response": method.descriptor.output().full_name(),
                "streaming": method.streaming,
            })
        });
        let json = json!({
            "name": metadata.name, "version": metadata.version, "abi": metadata.abi,
            "sdk": metadata.sdk, "hash": hash, "size": wasm.len(),
            "methods": methods.collect::<Vec<_>>(), "imports": module.imports,
            "collections": declaration.as_ref().map(collections::to_json), "handlers": handlers,
            "shares_index": metadata.shares_index, "calls": calls, "targets": targets,
        });
        return terminal.line(json.to_string()).map(|()| Exit::Ok);
    }
    let has = |name| if module.exports.iter().any(|export| export == name) { "yes" } else { "no" };
    terminal.line(format!(
        "name     {}\nversion  {}\nabi      {}\nsdk      {}\nhash     {}\nsize     {} bytes\n\
         init     {}\nmigrate  {}\n\nmethods",
        metadata.name,
        metadata.version,
        metadata.abi,
        metadata.sdk,
        hash,
        wasm.len(),
        has("balsa_init"),
        has("balsa_migrate"),
    ))?;
    for method in &module.methods {
        let (path, stream) = (&method.path[1..], if method.streaming { "stream " } else { "" });
        let (request, response) = (method.descriptor.input(), method.descriptor.output());
        terminal.line(format!(
            "  {:<8}{path}  ({}) -> {stream}{}",
            kind(method),
            request.full_name(),
            response.full_name()
        ))?;
    }
    declaration.iter().try_for_each(|declaration| collections::print(declaration, terminal))?;
    for (title, names) in [("calls", calls), ("targets", targets), ("handlers", handlers)] {
        if !names.is_empty() {
            terminal.line(format!("\n{title}\n  {}", names.join("\n  ")))?;
        }
    }
    if metadata.shares_index {
        terminal
            .line("\nshares_index\n  other modules can run several commands in one log entry")?;
    }
    terminal.line("\nimports")?;
    module.imports.iter().try_for_each(|import| terminal.line(format!("  {import}")))?;
    Ok(Exit::Ok)
}

fn kind(method: &Method) -> &'static str {
    match method.kind {
        MethodKind::Command => "command",
        MethodKind::Query => "query",
    }
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let (engine, wasm) = (engine()?, read(&args.file, session.terminal)?);
    let module = load(&engine, &args.file.display().to_string(), &wasm)?;
    let (name, version, hash) = (module.name(), module.version(), module.hash().short());
    let (methods, size) = (module.methods().len(), wasm.len());
    let candidate =
        Candidate { allowed: args.overrides.allowed(), ..Candidate::pushed(&module, None) };
    let reviewed = match &args.against {
        Some(path) => {
            let old = older(&engine, &read(path, session.terminal)?)?;
            Reviewed::of(&candidate, &Review::compare(&candidate, Some(&old), None)?)
        }
        None if args.against_cluster => review_on_a_node(args, wasm.into(), session).await?,
        None => Reviewed::of(&candidate, &Review::new(&candidate)),
    };

    let terminal = &mut *session.terminal;
    let failure = reviewed.failure();
    let (ok, mut warnings) = (failure.is_none(), warnings(&module));
    warnings.extend(overflow_warning_around(&terminal.directory, name));
    warnings.extend(reviewed.warning());
    let paths = RestPaths::of(&module).served;
    if terminal.is_json() {
        let json = json!({
            "ok": ok, "name": name, "version": version, "hash": module.hash().to_string(),
            "failure": failure, "warnings": warnings, "rest_paths": paths,
            "calls_modules": module.invokes(), "sends_effects": module.sends(),
        });
        terminal.line(reviewed.add_to(json).to_string())?;
    } else {
        terminal
            .line(format!("{name} {version} {hash}: {methods} methods, {size} bytes; valid"))?;
        paths.iter().try_for_each(|path| terminal.line(format!("  {path}")))?;
        if module.invokes() {
            terminal.line("it calls other modules, which the cluster must serve too")?;
        }
        if module.sends() {
            terminal
                .line(format!("it sends effects: each [[target]] needs {name:?} in `modules`"))?;
        }
        failure.iter().try_for_each(|failure| terminal.styled(BAD, failure))?;
        warnings.iter().try_for_each(|warning| terminal.warn(warning))?;
        terminal.flush()?;
        reviewed.print_notes(terminal);
        terminal.verdict(ok)?;
    }
    Ok(if ok { Exit::Ok } else { Exit::No })
}

async fn review_on_a_node(
    args: &Args,
    wasm: Bytes,
    session: &mut Session<'_>,
) -> Result<Reviewed, Error> {
    let client = session.operator(push::UNLIMITED).await?;
    let timeout = session.global.timeout;
    let request = ModulePushRequest {
        wasm,
        rehearsal_ms: Some(push::UNLIMITED.as_millis() as u64),
        skip_trial: args.skip_trial,
        ..args.overrides.request()
    };

    let review = async |on_stage: &(dyn Fn(&Stage) + Sync)| {
        // A check that ends at once has nothing to tell meanwhile.
        let on_review = |stage: &Stage| {
            if stage.kind != StageKind::Other {
                on_stage(stage);
            }
        };
        push::follow(timeout, &on_review, async |on_stage| {
            client.module_verdict(&request, on_stage).await
        })
        .await
    };
    Ok(Reviewed(push::with_stages("reviewing the module", session.terminal, review).await?))
}
