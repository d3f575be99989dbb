//! `balsa module host [SCRIPT]`: the state machine as a host for tests, which speaks JSON lines.

use std::fs::File;
use std::io::{self, BufReader, Read, Write};
use std::mem;
use std::path::{Path, PathBuf};

use balsa_engine::wasm::Engine;
use balsa_host::Host;
use balsa_host::script::{LineError, LineResult, Replied, Session, lines};
use serde_json::Value;

use super::script_files::Files;
use crate::common::code::{cache_dir, cache_in, engine_in, on_a_deep_stack};
use crate::common::place::Decrypt;
use crate::common::{Error, Exit, Terminal, file_error};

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
    /// Do not run invariants or compare indexes after each step; those checks read all rows, which
    /// is slow on a backup
    #[arg(long)]
    skip_checks: bool,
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
        let engine = if args.profile {
            Engine::profiling(cache_in(cache_dir()))?
        } else {
            engine_in(cache_dir())?
        };
        let mut host =
            Host::new(engine, 0).map_err(|why| at(LineError::new(1, why.to_string())))?;
        if args.skip_checks {
            host.skip_checks();
        }
        let mut files = Files::new(directory, &args.decrypt, terminal);
        files.is_quiet = true;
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
                LineResult::Passed => continue,
                LineResult::Failed(why) if exit != Exit::Usage => (Exit::No, why),
                LineResult::Failed(why) | LineResult::Invalid(why) => (Exit::Usage, why),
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
