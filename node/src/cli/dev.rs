//! `balsa dev`: runs a module under development.
//!
//! One node runs, as with `balsa up`, in `.balsa-dev` in the module's project. On each save the
//! project is built and the module pushed. If either fails, the version before stays active.

mod lines;
mod page;
mod settings;
mod welcome;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use balsa_client::Client;
use balsa_client::endpoint::DEV_DIRECTORY;
use balsa_engine::wasm::Inspection;
use balsa_project::build::Build;
use balsa_project::inputs::Inputs;
use balsa_project::sources::Sources;
use balsa_project::{Language, typescript, upgrade};
use balsa_protocol::Stage;
use balsa_protocol::admin::{ModulePushRequest, StageKind};
use balsa_protocol::command::Activation;
use balsa_protocol::command::activation::Outcome;
use balsa_review::compare::{self, Change, Kind};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use self::page::Tokens;
use self::settings::Settings;
use crate::common::code::{self, engine_in, load, older};
use crate::common::local::{self, Log, Plan, Runner};
use crate::common::push::{self, is_refused};
use crate::common::{Error, Exit, Session, file_error};

/// Where the node keeps compiled code, which spares this process the same work.
const COMPILED: &str = "balsa-0/compiled";
/// How long the last lines of the start wait for the address of the page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Between two looks at the sources.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The module's project
    #[arg(long, value_name = "DIR", default_value = ".")]
    path: PathBuf,
    /// Client port of a new node [default: 6100]
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1024..=64_000))]
    port: Option<u16>,
    /// Also serve this module, for the project to call: the name of a module that is installed with
    /// Balsa, or a file. Can be repeated
    #[arg(long = "module", value_name = "NAME|FILE")]
    modules: Vec<PathBuf>,
    /// Let all modules send effects to this URL, under this name. Can be repeated
    #[arg(long = "target", value_name = "NAME=URL")]
    targets: Vec<local::Target>,
    /// Start with an empty state
    #[arg(long)]
    fresh: bool,
}

pub(super) async fn run(args: &Args, session: &mut Session<'_>) -> Result<Exit, Error> {
    let project = session.terminal.resolve(&args.path);
    if Language::of(&project)? == Language::TypeScript {
        typescript::installed_sdk(&project)?;
    }
    let node = local::Args {
        nodes: Some(1),
        port: args.port,
        fresh: args.fresh,
        modules: args.modules.clone(),
        adds_modules: true,
        targets: args.targets.clone(),
        ..local::Args::default()
    };
    let mut plan = Plan::new(&node, &project.join(DEV_DIRECTORY))?;
    if let Some(settings) = Settings::of(&project)? {
        plan.config = settings.apply()?;
    }

    local::run(&plan, Runner::Dev, session, async |log, session| {
        session.terminal.line(plan.ready_line())?;
        session.terminal.flush()?;
        follow(&project, &plan, log, session).await
    })
    .await
}

/// Keeps the module, and the page if there is one, up to date with their sources.
async fn follow(
    project: &Path,
    plan: &Plan,
    log: &Log,
    session: &mut Session<'_>,
) -> Result<Exit, Error> {
    let (tokens, of_page) = watch::channel(None);
    let (address, page_address) = watch::channel(None);
    let url = plan.url();
    let page = page::serve(project, &url, of_page, address, log);
    tokio::join!(follow_module(project, plan, tokens, page_address, log, session), page).0
}

/// Builds and pushes the module, and does so again after each change of the sources.
async fn follow_module(
    project: &Path,
    plan: &Plan,
    tokens: watch::Sender<Option<Tokens>>,
    mut page_address: watch::Receiver<Option<String>>,
    log: &Log,
    session: &mut Session<'_>,
) -> Result<Exit, Error> {
    let (mut active, mut warned) = (Vec::new(), Vec::new());
    // Whether the last welcome was that of a module.
    let mut welcomed = None;
    let mut inputs = Inputs::new(project);
    loop {
        let built = sources(project);
        inputs.begin_build();
        let updated = async {
            let settings = apply_settings(project, log)?;
            let updated = async {
                let file = build(project, &mut inputs, log).await?;
                update(project, &file, settings.as_ref(), &mut active, log, session).await
            };
            let updated = updated.await;
            // Only now, so that the page finds its module.
            let new = Some(settings.map(|it| it.tokens).unwrap_or_default());
            if *tokens.borrow() != new {
                tokens.send_replace(new);
            }
            updated
        };
        if let Err(error) = updated.await {
            error.to_string().lines().for_each(|line| log.say(line));
        }
        // After the build, so that they do not scroll away. Each is said once.
        let warnings = upgrade::warnings(project);
        let new = warnings.iter().filter(|warning| !warned.contains(*warning));
        new.for_each(|warning| log.say(&format!("warning: {warning}")));
        warned = warnings;
        // Types take longer than the build, so neither this version nor the next waits for them.
        tokio::select! {
            () = changed(project, &built, &inputs) => continue,
            () = check_types(project, log) => {}
        }

        // When all else has been said: at the start, and again for the first version that serves.
        let module = Inspection::of(&active).ok();
        if welcomed.is_none_or(|had_module: bool| !had_module && module.is_some()) {
            welcomed = Some(module.is_some());
            let _ = timeout(PAGE_TIMEOUT, page_address.wait_for(Option::is_some)).await;
            let page = page_address.borrow().clone();
            let user = tokens.borrow().iter().flat_map(Tokens::keys).next().cloned();
            let folder =
                if project == session.terminal.directory { Path::new("") } else { project };
            let token = user.map(|user| settings::token_file(folder, &user));
            let welcome = welcome::of(module.as_ref(), &plan.url(), page, token);
            // A script may have closed the output once the cluster was ready.
            let _ = welcome.print(plan, session).await;
        }
        changed(project, &built, &inputs).await;
    }
}

fn apply_settings(project: &Path, log: &Log) -> Result<Option<Settings>, Error> {
    let Some(settings) = Settings::of(project)? else { return Ok(None) };
    if !settings::is_merged(&project.join(DEV_DIRECTORY)) {
        log.say(&format!("{} is new; restart `balsa dev` to use it", settings::FILE));
        return Ok(None);
    }
    settings.apply()?;
    Ok(Some(settings))
}

/// Waits for other sources than those `built`. An editor may save several files: the last counts.
async fn changed(project: &Path, built: &Sources, inputs: &Inputs) {
    let built = (built.clone(), inputs.built().clone());
    let mut now = built.clone();
    loop {
        sleep(POLL_INTERVAL).await;
        let last = std::mem::replace(&mut now, (sources(project), inputs.now()));
        if now == last && now != built {
            return;
        }
    }
}

async fn check_types(project: &Path, log: &Log) {
    let (Ok(Language::TypeScript), Some(check)) =
        (Language::of(project), typescript::type_check(project))
    else {
        return;
    };
    // The build has reported a Node.js that does not run.
    let Ok(checked) = Command::from(check).stdin(Stdio::null()).kill_on_drop(true).output().await
    else {
        return;
    };
    log.clone().copy(&[checked.stdout, checked.stderr].concat()[..]).await;
    log.say(if checked.status.success() { "no type errors" } else { "the types have errors" });
}

/// Activates the module in `file`, unless it is active.
async fn update(
    project: &Path,
    file: &Path,
    settings: Option<&Settings>,
    active: &mut Vec<u8>,
    log: &Log,
    session: &mut Session<'_>,
) -> Result<(), Error> {
    let wasm = fs::read(file).map_err(file_error("read", file))?;
    let listing = settings.filter(|settings| settings.lists_module());
    if wasm == *active && listing.is_none() {
        return Ok(());
    }
    if active.is_empty() {
        log.say("compiling the module; it does not serve yet");
    }
    let client = session.operator(push::TIMEOUT).await?;
    let request = ModulePushRequest { wasm: wasm.clone().into(), ..ModulePushRequest::default() };
    let mut of_this_state = client.module_verdict(&request, &|_| ()).await?.objections;
    if !active.is_empty() {
        // Also without the state, since that of a cluster has other rows.
        let engine = engine_in(Some(project.join(DEV_DIRECTORY).join(COMPILED)))?;
        let (old, new) = (older(&engine, active)?, load(&engine, "the module", &wasm)?);
        let verdict = compare::compare(&Change::between(&old, &new))?;
        for objection in &verdict.objections {
            let lead = match objection.kind {
                Kind::Client => "clients would notice",
                _ => "a cluster would refuse it",
            };
            log.say(&format!("{lead}: {} [{}]", objection.text, objection.id()));
            of_this_state.retain(|other| other.id != objection.id());
        }
        verdict.unchecked.iter().for_each(|what| log.say(&format!("unchecked: {what}")));
    }
    for objection in of_this_state {
        log.say(&format!("a cluster would refuse it: {} [{}]", objection.text, objection.id));
    }
    let request = ModulePushRequest {
        allow_breaking: true,
        skip_trial: true,
        pushed_by: push::pushed_by(),
        ..request
    };
    let on_stage = |stage: &Stage| {
        // It has a line for each part of the module.
        if stage.kind != StageKind::Uploading {
            log.say(&stage.text);
        }
    };
    let pushed = match listing {
        Some(settings) => list(settings, file, &wasm, &client).await?,
        None => push::push(&client, &request, &on_stage).await?,
    };
    push::describe(&pushed).lines().for_each(|line| log.say(line));
    if !is_refused(&pushed) {
        *active = wasm;
        listing.map_or(Ok(()), Settings::note_active_config)?;
    }
    Ok(())
}

/// Activates a module through the node's files, and returns the decision on them.
async fn list(
    settings: &Settings,
    file: &Path,
    wasm: &[u8],
    client: &Client,
) -> Result<Activation, Error> {
    let name = code::inspect(file, wasm)?.metadata.name;
    let history = client.module_history(&name).await?;
    let before = history.last().map(|row| row.index);
    let is_new = settings.list(&name, wasm)?;
    // A return to what is active, as after a refusal, adds nothing to the history.
    if let Some(active) = history.into_iter().rfind(|row| !is_refused(row))
        && matches!(active.outcome, Some(Outcome::Activated(_)))
        && active.hash[..] == blake3::hash(wasm).as_bytes()[..]
        && settings.has_active_config()?
    {
        return Ok(active);
    }
    // After a refusal, an edit of the settings also has a row for the version that stayed active.
    let is_of_file = |row: &Activation| row.hash[..] == blake3::hash(wasm).as_bytes()[..];
    let deadline = Instant::now() + push::TIMEOUT;
    while Instant::now() < deadline {
        match client.module_history(&name).await?.pop().filter(is_of_file) {
            Some(last) if !is_new || Some(last.index) != before => return Ok(last),
            _ => sleep(POLL_INTERVAL).await,
        }
    }
    let why = "it is not active yet; `balsa module list` says why".into();
    Err(Error::Unusable { path: file.into(), why })
}

/// Returns the path of the module, and tells `inputs` what the build has read.
async fn build(project: &Path, inputs: &mut Inputs, log: &Log) -> Result<PathBuf, Error> {
    let (build, command) = Build::prepare(project)?;
    let child = Command::from(command).kill_on_drop(true).stderr(Stdio::piped()).spawn();
    let mut child = child.map_err(|error| build.cannot_run(error))?;
    let errors = child.stderr.take().expect("it is piped");
    let mut said = String::new();
    let copied = async {
        let (errors, debug_build) = lines::start(&build, project, errors).await;
        log.clone().copy_and_read(errors, |line| said.push_str(line)).await;
        debug_build
    };
    // Both pipes are read from the start. Cargo lists the crates that it need not compile before it
    // writes to `errors`, and would wait for ever if that list filled the pipe of its output.
    let (built, debug_build) = tokio::join!(child.wait_with_output(), copied);
    let built = built.map_err(|error| build.cannot_run(error))?;

    let errors = (!built.status.success()).then_some(said.as_str());
    inputs.end_build(build.read(project, &built.stdout, errors), errors.is_none());
    if errors.is_some() {
        return Err(Error::Build);
    }
    let file = build.finish(&built.stdout)?;
    if let Some(debug_build) = debug_build {
        debug_build.keep_lines(project, &file, log).await;
    }
    Ok(file)
}

/// The project's sources, and the files with its settings.
fn sources(project: &Path) -> Sources {
    let mut files = balsa_project::sources::sources(project);
    let dir = project.join(DEV_DIRECTORY);
    let own = settings::is_merged(&dir).then(|| dir.join(settings::OWN));
    for path in own.into_iter().chain([project.join(settings::FILE)]) {
        files.extend(fs::metadata(&path).map(|metadata| (path, metadata.modified().ok())));
    }
    files
}
