//! What `--help` has beyond the definitions of commands: groups by task, and examples.

use std::ffi::OsString;
use std::fmt::Write as _;

use clap::Command;
use clap::error::{ContextKind, ContextValue};

/// A title, and the names of its commands. Each title ends with "commands", as programs that read
/// the help expect.
pub(super) type Group = (&'static str, &'static [&'static str]);

const GROUPS: &[Group] = &[
    ("Development commands", &["module", "dev", "up", "call", "new-key", "logs", "console"]),
    ("Key/value and lock commands", &["put", "get", "delete", "list", "watch", "lock"]),
    (
        "Cluster commands",
        &["serve", "config", "status", "health", "member", "effects", "check", "bench"],
    ),
    ("Security commands", &["close", "cert", "token", "user", "audit"]),
    ("Backup and data commands", &["backup", "restore", "export", "import", "drop-responses"]),
    ("Emergency commands", &["recover", "begin-anew", "skip-entry"]),
    ("Shell commands", &["completions", "man-pages"]),
];
const MODULE_GROUPS: &[Group] = &[
    ("Project commands", &["new", "generate", "build", "upgrade"]),
    ("Test commands", &["inspect", "check", "host", "profile", "fuzz", "dry-run"]),
    (
        "Deployment commands",
        &["push", "save", "wait", "rollback", "list", "history", "trial", "retry", "drop"],
    ),
    ("Data commands", &["rows", "edit"]),
];

const FIRST_STEP: &str = "\
To begin, `balsa module new shop` creates a service, and `balsa dev` in its folder runs it.
Or `balsa up` starts three nodes with a key/value store. `balsa help COMMAND` has examples.

";

/// The lines for each command, below its name in brackets.
const EXAMPLES: &str = include_str!("examples.txt");

/// Adds groups and examples to `balsa` and all its commands.
pub(super) fn complete(balsa: Command) -> Command {
    complete_command(balsa, "")
}

/// `path` is the command without `balsa`, such as `module push`.
fn complete_command(command: Command, path: &str) -> Command {
    let command = with_examples(with_groups(command, path), path);
    command.mut_subcommands(|child| {
        let path = format!("{path} {}", child.get_name());
        complete_command(child, path.trim_start())
    })
}

/// Empty for a command with few subcommands.
pub(super) fn groups(path: &str) -> &'static [Group] {
    match path {
        "" => GROUPS,
        "module" => MODULE_GROUPS,
        _ => &[],
    }
}

/// clap has headings only for arguments, so a template takes the place of its list of commands.
fn with_groups(command: Command, path: &str) -> Command {
    let groups = groups(path);
    let names = groups.iter().flat_map(|(_, names)| names.iter());
    let Some(width) = names.map(|name| name.len()).max() else { return command };
    let (header, literal) = (command.get_styles().get_header(), command.get_styles().get_literal());

    let mut template = "{about}\n\n{usage-heading} {usage}\n\n".to_owned();
    template += if path.is_empty() { FIRST_STEP } else { "" };
    for (title, names) in groups {
        writeln!(template, "{header}{title}:{header:#}").expect("a String grows");
        for name in *names {
            let summary = summary(command.find_subcommand(name).expect("groups name commands"));
            writeln!(template, "  {literal}{name:width$}{literal:#}  {summary}")
                .expect("a String grows");
        }
        template += "\n";
    }
    write!(template, "{header}Options:{header:#}\n{{options}}{{after-help}}")
        .expect("a String grows");

    command.help_template(template)
}

/// What a command does, without the details after a semicolon.
fn summary(command: &Command) -> String {
    let about = command.get_about().map(ToString::to_string).unwrap_or_default();
    about.split("; ").next().unwrap_or_default().to_owned()
}

pub(super) fn examples(path: &str) -> Vec<&'static str> {
    let heading = format!("[{path}]");
    let lines = EXAMPLES.lines().skip_while(|line| *line != heading).skip(1);
    lines.take_while(|line| line.starts_with("balsa ")).collect()
}

fn with_examples(command: Command, path: &str) -> Command {
    let (title, lines) = match examples(path) {
        lines if lines.is_empty() => return command,
        lines if lines.len() == 1 => ("Example", lines),
        lines => ("Examples", lines),
    };

    let notes = command.get_after_help().map(|notes| format!("{notes}\n\n")).unwrap_or_default();
    command.after_help(format!("{notes}{title}:\n  {}", lines.join("\n  ")))
}

/// Names the whole command if the user has left out its first word, as in `balsa push`. clap would
/// suggest `put`.
pub(super) fn suggest_nested(
    mut error: clap::Error,
    balsa: &Command,
    arguments: &[OsString],
) -> clap::Error {
    let Some(ContextValue::String(typed)) = error.get(ContextKind::InvalidSubcommand) else {
        return error;
    };

    let mut before = arguments.iter().skip(1).take_while(|it| *it != typed.as_str());
    let meant = match typed.as_str() {
        _ if before.any(|word| balsa.find_subcommand(word).is_some()) => Vec::new(),
        "init" => vec!["balsa module new".into()],
        "deploy" => vec!["balsa module push".into()],
        "set" => vec!["balsa put".into()],
        "snapshot" | "dump" => vec!["balsa backup".into()],
        "version" => vec!["balsa --version".into()],
        typed => {
            let parents = balsa.get_subcommands().filter(|it| it.find_subcommand(typed).is_some());
            parents.map(|parent| format!("balsa {} {typed}", parent.get_name())).collect()
        }
    };
    if !meant.is_empty() {
        error.insert(ContextKind::SuggestedSubcommand, ContextValue::Strings(meant));
    }
    error
}
