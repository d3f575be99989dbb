//! Writes a failure as a script for `balsa module host`.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use balsa_fuzz::Failure;
use balsa_host::script::Session;
use serde_json::json;

use super::Args;
use super::deeds::Deeds;
use super::stage::{Stage, with_source};
use crate::cli::module::script_files::Files;
use crate::common::output::printable;
use crate::common::{Error, Terminal};

/// Where a project's tests look for scripts.
const IN_A_PROJECT: &str = "tests/fuzz";
/// For scripts with the data of an archive.
const PRIVATE: &str = ".balsa-private";

/// Returns the failure's own steps, and the file. If that cannot be written, the
/// failure is still worth its report.
pub(super) fn script(
    args: &Args,
    stage: &mut Stage,
    Failure { steps, finding }: &Failure,
    terminal: &mut Terminal,
) -> Result<(Vec<Deeds>, Option<PathBuf>), Error> {
    let here = terminal.directory.clone();
    let project = Some(Path::new(&args.source)).filter(|it| here.join(it).is_dir());
    let mut scripts = args.examples.iter().chain(&args.setup).map(|path| here.join(path));
    let is_private =
        args.archive.is_some() || scripts.any(|path| path.iter().any(|part| part == PRIVATE));
    let shown = match args.save.as_deref() {
        chosen if is_private => chosen.or(project).unwrap_or(Path::new("")).join(PRIVATE),
        Some(chosen) => chosen.into(),
        None => project.map(|it| it.join(IN_A_PROJECT)).unwrap_or_default(),
    };
    let shown = shown.strip_prefix(".").unwrap_or(&shown);
    let made = create(&here.join(shown), is_private);
    let directory = made.as_ref().unwrap_or(&here).clone();

    let host = &mut stage.host;
    let mut told = Vec::new();
    let mut recorded = Vec::new();
    host.reset(&stage.origin)?;
    for step in stage.steps.iter().chain(steps) {
        let line = with_source(step, |it| relative(Path::new(it), &directory)).to_line(host);
        if recorded.len() < stage.steps.len() {
            recorded.push(step.recorded(&line, &step.run(host)?));
            continue;
        }
        let (deeds, done) = Deeds::of(step, line, host, stage.module.name())?;
        recorded.push(step.recorded(&deeds.line, &done));
        told.push(deeds);
    }
    let (set_up, own) = recorded.split_at(stage.steps.len());
    let body = format!("{}\n\n{}\n", set_up.join("\n"), own.join("\n"));

    host.reset(&stage.origin)?;
    let mut files = Files::new(directory.clone(), &args.decrypt, terminal);
    match Session::new(host, &mut files).play(body.as_bytes()) {
        Err(error) if error.finding.as_deref() == Some(finding) => {}
        Err(error) => terminal.note(&format!("warning: a replay fails otherwise: {}", error.why)),
        Ok(_) => terminal.note("warning: a replay passes; has the module changed meanwhile?"),
    }

    if args.backup.as_ref().and_then(|it| it.path()).is_some_and(|it| it.starts_with("/dev")) {
        terminal.note("warning: to replay the script, put the backup's path in its line `restore`");
    }
    let restore = args.backup.as_ref().map(|place| {
        let path = place.path().map(|path| relative(&here.join(path), &directory));
        format!("{}\n", json!({ "restore": path.unwrap_or_else(|| place.to_string()) }))
    });
    let title = finding.to_string();
    let title = printable(title.lines().next().unwrap_or_default());
    let text = format!(
        "# Found by `balsa module fuzz`:\n# {title}\n{}{body}",
        restore.unwrap_or_default()
    );
    let name = made.and_then(|_| write(&directory, finding.kind.name(), &text));
    if let Err(error) = &name {
        terminal.note(&format!("warning: cannot save in {}: {error}", here.join(shown).display()));
    }
    if is_private || args.backup.is_some() {
        terminal
            .note("the steps may have data of your customers; replace it before you share them");
    }
    Ok((told, name.ok().map(|name| shown.join(name))))
}

/// Returns the canonical path. A private directory ignores itself, so no project must list it.
fn create(directory: &Path, is_private: bool) -> io::Result<PathBuf> {
    fs::create_dir_all(directory)?;
    if is_private {
        fs::set_permissions(directory, fs::Permissions::from_mode(0o700))?;
        fs::write(directory.join(".gitignore"), "*\n")?;
    }
    directory.canonicalize()
}

/// The same text gets the same name, unless that file has been edited.
fn write(directory: &Path, kind: &str, text: &str) -> io::Result<String> {
    let mut hash = blake3::hash(text.as_bytes());
    loop {
        let name = format!("{kind}-{}.jsonl", &hash.to_hex()[..8]);
        let path = directory.join(&name);
        match File::create_new(&path) {
            Ok(mut file) => {
                // Half a script would be a test that passes.
                file.write_all(text.as_bytes()).inspect_err(|_| _ = fs::remove_file(&path))?;
                return Ok(name);
            }
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            Err(_) if fs::read(&path).is_ok_and(|old| old == text.as_bytes()) => return Ok(name),
            Err(_) => hash = blake3::hash(hash.as_bytes()),
        }
    }
}

/// `path` as seen from a canonical `directory`, so that both can move together. It stays absolute
/// if they share only the root.
fn relative(path: &Path, directory: &Path) -> String {
    // A link to a file keeps its name.
    let real = match (path.parent(), path.file_name()) {
        (Some(parent), Some(name)) if !path.is_dir() => {
            parent.canonicalize().map(|it| it.join(name))
        }
        _ => path.canonicalize(),
    };
    let path = real.as_deref().unwrap_or(path);
    let shared = path.components().zip(directory.components()).take_while(|(a, b)| a == b).count();
    let up = match directory.components().count() - shared {
        _ if shared <= 1 => return path.display().to_string(),
        0 => vec![Component::CurDir],
        levels => vec![Component::ParentDir; levels],
    };
    PathBuf::from_iter(up.into_iter().chain(path.components().skip(shared))).display().to_string()
}
