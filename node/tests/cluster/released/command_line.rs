//! No command, argument, flag or environment variable in the release's `--help` is gone.

use std::path::Path;

use super::{Release, Surface, assert_none_is_gone, balsa_at, current, root};
use crate::harness::Ran;

/// Lines with more indentation continue a description.
const ENTRY_INDENT_MAX: usize = 6;

/// Runs `COMMAND --help`, which does nothing else.
async fn help(binary: &Path, command: &str) -> Ran {
    let arguments: Vec<_> = command.split(' ').skip(1).chain(["--help"]).collect();
    balsa_at(binary, root(), &arguments).await
}

/// The entries of the sections whose title ends with `title`, each on one line. Two spaces end the
/// name of an entry.
fn entries(help: &str, title: &str) -> Vec<String> {
    let (mut entries, mut is_inside) = (Vec::<String>::new(), false);
    for line in help.lines().filter(|line| !line.trim().is_empty()) {
        match line.len() - line.trim_start().len() {
            0 => is_inside = line.to_lowercase().ends_with(title),
            _ if !is_inside => {}
            1..=ENTRY_INDENT_MAX => entries.push(format!("{}  ", line.trim())),
            _ => *entries.last_mut().unwrap() += &format!("{} ", line.trim()),
        }
    }
    entries
}

/// The text in `[label: text]`.
fn bracket(entry: &str, label: &str) -> Option<String> {
    let entry = entry.split_whitespace().collect::<Vec<_>>().join(" ");
    Some(entry.split_once(&format!("[{label}: "))?.1.split_once(']')?.0.to_owned())
}

/// What the help of a command offers. Each line begins with the command and a flag or a position.
fn surface(command: &str, help: &str) -> Surface {
    let mut surface = Surface::from([command.to_owned()]);
    let mut add = |name: String, entry: &str| {
        surface.extend(bracket(entry, "env").map(|variable| format!("{name} from {variable}")));
        let values = bracket(entry, "possible values");
        let values = values.iter().flat_map(|values| values.split(", "));
        surface.extend(values.map(|value| format!("{name} = {value}")));
        surface.insert(name);
    };
    for (position, entry) in entries(help, "arguments:").iter().enumerate() {
        add(format!("{command} #{position}"), entry);
    }
    for entry in entries(help, "options:") {
        let names = entry.split("  ").next().unwrap();
        let value = if names.contains('<') { " VALUE" } else { "" };
        for flag in names.split([' ', ',']).filter(|word| word.starts_with('-')) {
            add(format!("{command} {flag}{value}"), &entry);
        }
    }
    surface
}

/// How many values its usage requires.
fn required(help: &str) -> usize {
    let usage = help.lines().find(|line| line.starts_with("Usage: ")).unwrap();
    usage.split(' ').filter(|word| word.starts_with('<')).count()
}

#[tokio::test]
async fn no_command_flag_or_variable_is_gone() {
    let Some(release) = Release::newest() else { return };
    let (mut released, mut present) = (Surface::new(), Surface::new());
    let mut commands = vec!["balsa".to_owned()];
    while let Some(command) = commands.pop() {
        let old = help(&release.binary, &command).await.ends(0);
        let listed = entries(&old, "commands:");
        let names = listed.iter().map(|entry| entry.split(' ').next().unwrap());
        commands.extend(names.filter(|name| *name != "help").map(|it| format!("{command} {it}")));
        let offered = surface(&command, &old);

        let new = help(current(), &command).await;
        if new.code == 0 {
            assert!(required(&new.out) <= required(&old), "{command} requires more: {}", new.out);
            present.extend(surface(&command, &new.out));
            present.extend(hidden(&command, &offered, &new.out).await);
        }
        released.extend(offered);
    }
    for example in ["balsa serve --config VALUE from BALSA_CONFIG=", "balsa get -o VALUE = json"] {
        assert_none_is_gone(&released, &present, example);
    }
    assert!(released.contains("balsa module push #0"));
}

/// The flags that are accepted, although `shown` no longer has them.
async fn hidden(command: &str, offered: &Surface, shown: &str) -> Surface {
    let mut accepted = Surface::new();
    let shown = surface(command, shown);
    for name in offered.difference(&shown).filter(|name| !name.contains('=')) {
        // A value that does not fit shows too that the flag is known.
        let ran = help(current(), name).await;
        if !name.contains('#') && (ran.code == 0 || ran.err.contains("invalid value 'VALUE'")) {
            accepted.insert(name.clone());
        }
    }
    accepted
}
