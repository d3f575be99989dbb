//! Arguments that say where a backup or an archive is, and how it is opened.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::time::Duration;

use balsa_archive::seal::Keys;
use balsa_archive::store::{OnOutage, Place};
use balsa_archive::{Archive, Backup, Input};
use clap::builder::TypedValueParser;
use clap::error::ErrorKind;

use super::error::Error;
use super::output::Terminal;
use super::progress;

/// What `-` stands for, where a backup is read.
const STDIN: &str = "/dev/stdin";
/// What commands that read do in an outage of a bucket.
pub(crate) const WAIT: OnOutage =
    OnOutage { timeout: Duration::from_secs(600), note: Some(progress::interject) };

#[derive(Debug, clap::Args)]
pub(crate) struct Decrypt {
    /// A file with private keys, as `age-keygen` writes it, for encrypted backups and archives
    #[arg(long, env = "BALSA_DECRYPT_WITH", hide_env_values = true, value_name = "FILE")]
    decrypt_with: Option<PathBuf>,
}

impl Decrypt {
    pub(crate) fn keys(&self, terminal: &Terminal) -> Result<Keys, Error> {
        let Some(path) = &self.decrypt_with else { return Ok(Keys::default()) };
        if path.to_string_lossy().contains("AGE-SECRET-KEY-") {
            return Err(Error::Usage(
                "--decrypt-with takes the name of a file, not the key itself",
            ));
        }
        Keys::read(&terminal.directory.join(path)).map_err(Error::Keys)
    }

    pub(crate) fn backup(&self, place: &Place, terminal: &Terminal) -> Result<Backup, Error> {
        Ok(Backup::open(open(&resolve(place, terminal), &self.keys(terminal)?)?)?)
    }

    pub(crate) fn archive(&self, place: &Place, terminal: &Terminal) -> Result<Archive, Error> {
        Ok(Archive::open(&resolve(place, terminal), self.keys(terminal)?, WAIT)?)
    }
}

/// Parses a value, and unlike clap does not repeat a wrong one: it may have a secret.
#[derive(Clone)]
pub(crate) struct Discreet<T>(pub(crate) fn(&OsStr) -> Result<T, String>);

impl<T: Clone + Send + Sync + 'static> TypedValueParser for Discreet<T> {
    type Value = T;

    fn parse_ref(
        &self,
        command: &clap::Command,
        arg: Option<&clap::Arg>,
        text: &OsStr,
    ) -> Result<T, clap::Error> {
        self.0(text).map_err(|why| {
            let arg = arg.map(ToString::to_string).unwrap_or_default();
            let message = format!("invalid value for '{arg}': {why}\n");
            clap::Error::raw(ErrorKind::ValueValidation, message).with_cmd(command)
        })
    }
}

/// A backup to write.
pub(crate) fn output() -> impl TypedValueParser<Value = Place> {
    Discreet(|text| if text == "-" { Ok(Place::Directory(text.into())) } else { parse(text) })
}

/// A backup to read, or an archive where a command takes both.
pub(crate) fn input() -> impl TypedValueParser<Value = Place> {
    Discreet(|text| parse(if text == "-" { OsStr::new(STDIN) } else { text }))
}

pub(crate) fn archive() -> impl TypedValueParser<Value = Place> {
    Discreet(|text| match text == "-" {
        true => Err("an archive is a directory or a URL, and cannot go through a pipe".into()),
        false => parse(text),
    })
}

fn parse(text: &OsStr) -> Result<Place, String> {
    Place::parse(text).map_err(|error| error.to_string())
}

/// A relative path begins in the command's directory.
pub(crate) fn resolve(place: &Place, terminal: &Terminal) -> Place {
    place.path().map_or_else(|| place.clone(), |it| Place::Directory(terminal.directory.join(it)))
}

pub(crate) fn open(place: &Place, keys: &Keys) -> Result<Input, balsa_archive::Error> {
    use balsa_archive::Error;
    let Some(path) = place.path() else { return Input::open(place, keys, WAIT) };
    // A socket, or the pipe of another user, cannot be opened by that name.
    let file = match path == Path::new(STDIN) {
        true => io::stdin().as_fd().try_clone_to_owned().map(File::from),
        false => File::open(path),
    };
    let file = file.map_err(|error| Error::File { action: "open", path: path.into(), error })?;
    if file.is_terminal() {
        let why = "a backup cannot come from a terminal; use a file or a pipe".into();
        return Err(Error::Unusable { place: place.to_string(), why });
    }
    Input::of_file(path, file, keys)
}
