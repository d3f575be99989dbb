//! Warns of global flags that a command does not use.
//!
//! `balsa put --socket ...` may write to another cluster than its user means. It is no error, since
//! scripts pass the same flags to all commands. Variables are meant for many, and get no warning.

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::{Command, Session};

/// Each with its id in [`Global`](super::Global).
const FLAGS: [(&str, &str); 9] = [
    ("endpoints", "endpoints"),
    ("dir", "local_dir"),
    ("socket", "socket"),
    ("peers", "peers"),
    ("ca", "ca_file"),
    ("cert", "cert_file"),
    ("key", "key_file"),
    ("token-file", "token_file"),
    ("timeout", "timeout"),
];

/// Those on the command line.
pub(super) fn given(matches: &ArgMatches) -> Vec<&'static str> {
    let is_given = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
    FLAGS.into_iter().filter(|(_, id)| is_given(id)).map(|(flag, _)| flag).collect()
}

impl Session<'_> {
    pub(super) fn uses(&mut self, flags: &[&str]) {
        self.global.unused.retain(|flag| !flags.contains(flag));
    }

    /// Warns at once for commands that run long or act before they connect, if they ever do.
    pub(super) fn expect_flags_of(&mut self, command: &Command) {
        let (used, why): (&[&str], _) = match command {
            Command::Serve(_)
            | Command::Restore(_)
            | Command::Recover(_)
            | Command::SkipEntry(_) => {
                (&[], "a node's settings come from --config, --name, --data-dir and variables")
            }
            Command::Up(_) => (&["dir", "timeout"], "this command runs a cluster of its own"),
            Command::Dev(_) => (&["timeout"], "this command runs a cluster of its own"),
            Command::Health(_) => (&["timeout"], "this command asks the node at --http"),
            _ => return,
        };
        self.uses(used);
        self.warn_of_unused_flags(why);
    }

    pub(super) fn warn_of_unused_flags(&mut self, why: &str) {
        for flag in std::mem::take(&mut self.global.unused) {
            self.terminal.note(&format!("warning: --{flag} is ignored: {why}"));
        }
    }
}
