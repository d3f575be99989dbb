//! The state in which a search begins.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::BufReader;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use balsa_engine::wasm::Module;
use balsa_fuzz::Plan;
use balsa_host::script::{self, Activate, Environment, LineError, Session, Step};
use balsa_host::{Activation, Host, Mark, why};
use serde_json::Value;

use super::{Args, Settings, constants, samples};
use crate::cli::module::script_files::Files;
use crate::common::code::{cache_dir, engine_in};
use crate::common::progress::Reading;
use crate::common::{Error, Terminal, file_error};

pub(super) struct Stage {
    pub(super) host: Host,
    /// The empty state, or that of the backup.
    pub(super) origin: Mark,
    /// From there to the search. The paths of modules are absolute.
    pub(super) steps: Vec<Step>,
    /// The version under test.
    pub(super) module: Module,
    pub(super) has_invariant: bool,
    pub(super) plan: Plan,
}

impl Stage {
    pub(super) fn set(args: &Args, seed: u64, terminal: &mut Terminal) -> Result<Self, Error> {
        let (engine, here) = (engine_in(cache_dir())?, terminal.directory.clone());
        let mut files = Files::new(here.clone(), &args.decrypt, terminal);
        let mut load = |source: &str, settings: &Option<Settings>| {
            let code = files.code(&engine, source).map_err(Error::Fuzz)?;
            let how = Activation { settings: settings.clone(), ..Activation::default() };
            Ok::<_, Error>(Activate { source: absolute(source, &here), code, how, wait: true })
        };
        let is_bare_path = is_name(&args.source) && here.join(&args.source).exists();
        let source = format!("{}{}", if is_bare_path { "./" } else { "" }, args.source);
        let new = load(&source, &args.settings)?;
        let (module, has_invariant) = (new.code.module.clone(), new.code.has_invariant());
        let mut plan = Plan { module: module.name().into(), seed, ..Plan::default() };
        plan.constants = constants::of(&new.code.wasm, module.name())
            .map_err(|why| Error::Fuzz(format!("cannot read {source}: {why}")))?;
        let callees = args.callees.iter().map(|source| load(source, &None));
        let callees = callees.collect::<Result<Vec<_>, _>>()?;
        let mut first = if let Some(source) = &args.from {
            let old = load(source, &args.settings)?;
            let (other, name) = (old.code.module.name(), module.name());
            if other != name {
                return Err(Error::Fuzz(format!(
                    "--from {source} is the module {other}, not {name}"
                )));
            }
            if old.code.module.hash() == module.hash() {
                return Err(Error::Fuzz(format!("--from {source} is the very module under test")));
            }
            plan.upgrade = Some(Step::Activate(Arc::new(new)));
            old
        } else {
            new
        };

        let mut host = match &args.backup {
            None => Host::new(engine, 0)?,
            Some(place) => {
                let backup = args.decrypt.backup(place, terminal)?;
                Host::restore(engine, 0, |machine| {
                    backup.install(machine, &mut Reading::on(terminal))?;
                    Ok::<_, Error>(())
                })?
            }
        };
        let mut stage =
            Self { origin: host.mark()?, host, steps: Vec::new(), module, has_invariant, plan };
        for step in args.allow.iter().cloned().map(Step::Known) {
            step.run(&mut stage.host).map_err(|why| Error::Fuzz(format!("--allow: {why}")))?;
            stage.steps.push(step);
        }
        callees.into_iter().try_for_each(|it| stage.activate(it))?;
        stage.warn_of_missing_callees(terminal);
        let (before, hash) = (stage.host.mark()?, first.code.module.hash());
        match stage.activate(first.clone()) {
            // The new version may have added a setting.
            Err(Error::Fuzz(why)) if args.from.is_some() && args.settings.is_some() => {
                terminal.note(&format!("the old version runs without --settings: {why}"));
                stage.host.reset(&before)?;
                first.how.settings = None;
                stage.activate(first)?;
            }
            activated => activated?,
        }
        if let Some(path) = &args.setup {
            stage.play(path, args, terminal)?;
            if stage.host.modules().iter().all(|it| it.hash() != hash) {
                let why = "it replaces the module under test; leave out that `activate`";
                return Err(Error::Fuzz(format!("{}: {why}", path.display())));
            }
        }
        stage.read_examples(&args.examples, terminal)?;
        if let Some(place) = &args.archive {
            let archive = args.decrypt.archive(place, terminal)?;
            samples::add(
                &archive,
                args.since,
                &stage.host,
                &stage.module,
                &mut stage.plan,
                terminal,
            )?;
        }
        let Plan { examples, opening, .. } = &stage.plan;
        stage.plan.roles = roles(examples.iter().flatten().chain(opening).chain(&stage.steps));
        Ok(stage)
    }

    fn activate(&mut self, activation: Activate) -> Result<(), Error> {
        let name = activation.code.module.name().to_owned();
        let step = Step::Activate(Arc::new(activation));
        let done = step.run_checked(&mut self.host);
        let done = done.map_err(|why| Error::Fuzz(format!("cannot activate {name}: {why}")))?;
        self.steps.push(step);
        let Some(finding) = done.finding else { return Ok(()) };
        Err(Error::Found { at: format!("the activation of {name}"), finding: finding.into() })
    }

    fn play(&mut self, path: &Path, args: &Args, terminal: &mut Terminal) -> Result<(), Error> {
        let file = terminal.directory.join(path);
        // Read once, since it may be a pipe. Blank lines keep the numbers.
        let mut lines = Vec::new();
        for line in script::lines(open(path, &terminal.directory)?) {
            let (number, text) = line.map_err(|error| in_script(path, error))?;
            if text.parse::<Value>().is_ok_and(|line| line.get("restore").is_some()) {
                return Err(in_script(path, LineError::new(number, "use --backup for `restore`")));
            }
            lines.resize(number - 1, String::new());
            lines.push(text);
        }
        let directory = file.parent().unwrap_or(&file);
        let mut files = Files::new(directory.into(), &args.decrypt, terminal);
        let played = Session::new(&mut self.host, &mut files)
            .without_refusals()
            .play(lines.join("\n").as_bytes());
        let steps = played.map_err(|error| in_script(path, error))?;
        self.steps.extend(steps.iter().map(|it| with_source(it, |it| absolute(it, directory))));
        Ok(())
    }

    /// They are for the new version, which may have more methods and fields.
    fn read_examples(&mut self, paths: &[PathBuf], terminal: &mut Terminal) -> Result<(), Error> {
        let start = self.host.mark()?;
        if let Some(upgrade) = &self.plan.upgrade {
            let refused = |why| Error::Fuzz(format!("the upgrade is refused: {why}"));
            upgrade.run(&mut self.host).map_err(refused)?;
        }
        let upgraded = self.host.mark()?;
        for path in paths {
            self.host.reset(&upgraded)?;
            let steps = script::examples(open(path, &terminal.directory)?, &self.host);
            let mut steps = steps.map_err(|error| in_script(path, error))?;
            // A saved failure that serves as an example must not allow anything.
            steps.retain(|step| !matches!(step, Step::Known(_)));
            for (number, step) in (1..).zip(&steps) {
                let refusal = match step.run(&mut self.host) {
                    Ok(done) => done.called.and_then(|it| why(&it.outcome, it.detail.as_deref())),
                    Err(error) => Some(error.to_string()),
                };
                // Later refusals may only follow from it.
                if let Some(why) = refusal {
                    terminal.note(&format!("{}: step {number} is refused: {why}", path.display()));
                    break;
                }
            }
            self.plan.examples.push(steps);
        }
        Ok(self.host.reset(&start)?)
    }

    fn warn_of_missing_callees(&self, terminal: &mut Terminal) {
        let (active, mut calls) = (self.host.modules(), self.module.needs().calls.keys());
        if let Some(path) = calls.find(|path| active.iter().all(|it| it.method(path).is_none())) {
            terminal.note(&format!("warning: no module serves {path}; add one with --module"));
        }
    }
}

fn open(path: &Path, here: &Path) -> Result<BufReader<File>, Error> {
    if here.join(path).is_dir() {
        return Err(Error::Fuzz(format!("{} is a directory; name a script in it", path.display())));
    }
    File::open(here.join(path)).map(BufReader::new).map_err(file_error("read", path))
}

fn in_script(path: &Path, LineError { line, why, finding }: LineError) -> Error {
    let at = format!("{}: line {line}", path.display());
    match finding {
        Some(finding) => Error::Found { at, finding },
        None => Error::Fuzz(format!("{at}: {why}")),
    }
}

/// Those that the steps name.
fn roles<'a>(steps: impl Iterator<Item = &'a Step>) -> Vec<String> {
    let roles = steps.flat_map(|step| match step {
        Step::Grant { roles, .. } => &roles[..],
        Step::Call(call) => &call.caller.roles[..],
        _ => &[],
    });
    BTreeSet::from_iter(roles).into_iter().cloned().collect()
}

/// Whether it names an installed module.
fn is_name(source: &str) -> bool {
    !source.contains(['.', '/'])
}

fn absolute(source: &str, directory: &Path) -> String {
    if is_name(source) { source.into() } else { directory.join(source).display().to_string() }
}

/// The step with another path, if it activates a file or a project.
pub(super) fn with_source(step: &Step, change: impl FnOnce(&str) -> String) -> Step {
    match step {
        Step::Activate(it) if !is_name(&it.source) => {
            Step::Activate(Arc::new(Activate { source: change(&it.source), ..Activate::clone(it) }))
        }
        _ => step.clone(),
    }
}
