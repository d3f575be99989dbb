//! Warns of global flags that a command does not use.
//!
//! That is no error, since scripts pass the same flags to all commands. Variables are meant for
//! many, and get no warning. [`destination`](super::destination) says which address counts.

use clap::ArgMatches;
use clap::parser::ValueSource;

use super::session::Session;

/// Each with its id in [`Global`](super::session::Global).
const FLAGS: [(&str, &str); 10] = [
    ("endpoints", "endpoints"),
    ("dir", "local_dir"),
    ("socket", "socket"),
    ("peers", "peers"),
    ("ca", "ca_file"),
    ("cert", "cert_file"),
    ("key", "key_file"),
    ("token-file", "token_file"),
    ("credentials", "credentials_dir"),
    ("timeout", "timeout"),
];

/// Those on the command line.
pub(crate) fn given(matches: &ArgMatches) -> Vec<&'static str> {
    let is_given = |id| matches.value_source(id) == Some(ValueSource::CommandLine);
    FLAGS.into_iter().filter(|(_, id)| is_given(id)).map(|(flag, _)| flag).collect()
}

impl Session<'_> {
    pub(crate) fn uses(&mut self, flags: &[&str]) {
        self.global.unused.retain(|flag| !flags.contains(flag));
    }

    pub(crate) fn warn_of_unused_flags(&mut self, why: &str) {
        for flag in std::mem::take(&mut self.global.unused) {
            self.terminal.note(&format!("warning: --{flag} is ignored: {why}"));
        }
    }
}
