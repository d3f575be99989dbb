//! `balsa module host [SCRIPT]`: the state machine as a host for tests, which speaks JSON lines.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::{env, mem};

use balsa_archive::store::Place;
use balsa_engine::wasm::{Cache, Engine, Module, embedded};
use balsa_host::script::{Environment, LineError, Replied, Session, Verdict, lines};
use balsa_host::{Called, Code, Host};
use balsa_project::build;
use balsa_protocol::admin::Row;
use balsa_protocol::command as pb;
use balsa_server::api::{RowDecoder, status_of};
use bytes::Bytes;
use serde_json::Value;

use super::{load, on_a_deep_stack, read};
use crate::cli::backup::place::Decrypt;
use crate::cli::progress::Reading;
use crate::cli::up::modules::installed;
use crate::cli::{Error, Exit, Terminal, file_error};

/// The most compiled code that is kept, and the least space that it leaves on its disk.
const CACHE_BYTES: u64 = 256 << 20;

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// A file with a step in each line, in JSON [default: standard input]
    script: Option<PathBuf>,
    /// Report where each step's fuel goes; a script prints tables to standard error
    #[arg(long)]
    profile: bool,
    /// Also write the stacks of all steps to this file, for a flame graph
    #[arg(long, value_name = "FILE", requires = "profile")]
    folded: Option<PathBuf>,
    #[command(flatten)]
    decrypt: Decrypt,
}

pub(super) fn run(args: &Args, terminal: &mut Terminal) -> Result<Exit, Error> {
    let script = args.script.as_deref().filter(|path| *path != Path::new("-"));
    let input: Box<dyn Read + Send> = match script {
        Some(path) => {
            Box::new(File::open(terminal.directory.join(path)).map_err(file_error("read", path))?)
        }
        None => mem::replace(&mut terminal.stdin, Box::new(io::empty())),
    };
    let name = script.map_or("standard input".into(), |path| path.display().to_string());
    let at = |error| Error::Script { name: name.clone(), error };
    let directory = script.and_then(Path::parent).map(PathBuf::from).unwrap_or_default();
    let mut folded = None;
    if let Some(path) = &args.folded {
        let file =
            File::create(terminal.directory.join(path)).map_err(file_error("write", path))?;
        folded = Some((file, path));
    }
    on_a_deep_stack(|| {
        let engine =
            if args.profile { Engine::profiling(cache_in(cache_dir()))? } else { engine()? };
        let mut host =
            Host::new(engine, 0).map_err(|why| at(LineError::new(1, why.to_string())))?;
        let mut files = Files { is_quiet: true, ..Files::new(directory, &args.decrypt, terminal) };
        let mut session = Session::new(&mut host, &mut files);
        let (mut exit, mut is_empty) = (Exit::Ok, true);
        for line in lines(BufReader::new(input)) {
            let (number, text) = line.map_err(at)?;
            let Replied { json, verdict, .. } = session.line(&text);
            let terminal = &mut *session.environment().terminal;
            terminal.line(&json)?;
            terminal.flush()?;
            if let Some([table, stacks]) = args.profile.then(|| profile_in(&json)).flatten() {
                if script.is_some() {
                    terminal.note(&format!("fuel of line {number}:\n{table}"));
                }
                if let Some((file, path)) = &mut folded {
                    file.write_all(stacks.as_bytes()).map_err(file_error("write", *path))?;
                }
            }
            is_empty = false;
            let why;
            (exit, why) = match verdict {
                Verdict::Passed => continue,
                Verdict::Failed(why) if exit != Exit::Usage => (Exit::No, why),
                Verdict::Failed(why) | Verdict::Invalid(why) => (Exit::Usage, why),
            };
            // A program at the other end of a pipe decides for itself.
            if script.is_some() {
                terminal.error(&at(LineError::new(number, why)));
                break;
            }
        }
        if is_empty && script.is_some() {
            return Err(at(LineError::new(1, "the script has no steps")));
        }
        Ok(exit)
    })
}

/// The table and the folded stacks of a reply.
fn profile_in(reply: &str) -> Option<[String; 2]> {
    let reply: Value = serde_json::from_str(reply).ok()?;
    let text = |name: &str| reply["profile"][name].as_str().map(String::from);
    Some([text("table")?, text("folded")?])
}

/// An engine that keeps compiled code in the user's cache.
pub(super) fn engine() -> Result<Engine, Error> {
    engine_in(cache_dir())
}

fn cache_dir() -> Option<PathBuf> {
    let path = |name| env::var_os(name).map(PathBuf::from).filter(|path| path.is_absolute());
    let cache = path("XDG_CACHE_HOME").or_else(|| Some(path("HOME")?.join(".cache")));
    cache.map(|dir| dir.join("balsa/compiled"))
}

/// An engine that keeps compiled code in `dir`.
pub(crate) fn engine_in(dir: Option<PathBuf>) -> Result<Engine, Error> {
    Ok(Engine::with_cache(1, cache_in(dir))?)
}

fn cache_in(dir: Option<PathBuf>) -> Option<Cache> {
    let own = dir.map(|dir| Cache { dir, bytes: CACHE_BYTES, free_bytes: CACHE_BYTES });
    Cache::of_tests().or(own)
}

/// The modules and backups that a script names.
pub(super) struct Files<'a> {
    /// That of the script.
    directory: PathBuf,
    decrypt: &'a Decrypt,
    terminal: &'a mut Terminal,
    /// Whether the compiler's messages are shown only if a build fails.
    is_quiet: bool,
}

impl<'a> Files<'a> {
    pub(super) fn new(
        directory: PathBuf,
        decrypt: &'a Decrypt,
        terminal: &'a mut Terminal,
    ) -> Self {
        Self { directory, decrypt, terminal, is_quiet: false }
    }

    fn wasm(&self, engine: &Engine, source: &str) -> Result<Vec<u8>, Error> {
        let path = self.directory.join(source);
        let project = self.terminal.resolve(&path);
        let file = match source {
            "kvstore" | embedded::NAME => return Ok(embedded::KVSTORE.into()),
            name if !name.contains(['.', '/']) => match installed(name) {
                Err(_) if project.is_dir() => {
                    let why = format!("`{name}` names an installed module; write ./{name}");
                    return Err(Error::Unusable { path: project, why });
                }
                found => found?,
            },
            _ if project.is_dir() && engine.profiles() => {
                build::module_with(&project, self.is_quiet, build::WITH_NAMES)?
            }
            _ if project.is_dir() => build::module(&project, self.is_quiet)?,
            _ => path,
        };
        read(&file, self.terminal)
    }
}

impl Environment for Files<'_> {
    fn code(&mut self, engine: &Engine, source: &str) -> Result<Code, String> {
        let wasm = self.wasm(engine, source).map_err(|error| error.text())?;
        let module = load(engine, source, &wasm).map_err(|error| error.text())?;
        Ok(Code { module, wasm: wasm.into() })
    }

    fn restore(&mut self, engine: Engine, source: &str) -> Result<Host, String> {
        let place = match Place::parse(source).map_err(|error| error.to_string())? {
            Place::Directory(path) => Place::Directory(self.directory.join(path)),
            bucket => bucket,
        };
        let restored = Host::restore(engine, 0, |machine| {
            let backup = self.decrypt.backup(&place, self.terminal)?;
            backup.install(machine, &mut Reading::on(self.terminal))?;
            Ok(())
        });
        restored.map_err(|error: Error| error.text())
    }

    fn status(&self, called: &Called) -> pb::Status {
        status_of(called.outcome.clone(), called.detail.clone())
    }

    fn rows(&self, module: &Module, rows: Vec<(Bytes, Bytes)>) -> Vec<Row> {
        let (decoder, mut last) = (RowDecoder::new(module), None);
        let decode = |(key, value): (Bytes, Bytes)| match (&decoder, last.replace(key.clone())) {
            (Some(decoder), before) => decoder.decode(key, value, before.as_deref()),
            (None, _) => Row { key, value, ..Row::default() },
        };
        rows.into_iter().map(decode).collect()
    }
}
