//! Generates the manual's page of commands from their definitions.

use std::fmt::Write;

use balsa_engine::testing::assert_generated;
use clap::{Arg, Command};

use crate::cli::definition;
use crate::cli::help::groups;

/// Text for one cell of a table.
fn cell(text: &impl ToString) -> String {
    let line = text.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = line.split('`').enumerate().map(|(at, part)| match at % 2 {
        0 => part.replace('\\', "\\\\").replace('<', "\\<").replace('*', "\\*"),
        _ => part.to_owned(),
    });
    parts.collect::<Vec<_>>().join("`").replace('|', "\\|")
}

fn row(arg: &Arg) -> String {
    let short = arg.get_short().map(|short| format!("-{short}, ")).unwrap_or_default();
    let mut help = arg.get_long_help().or(arg.get_help()).map(cell).unwrap_or_default();
    let mut note = |title, values: Vec<String>| {
        if !values.is_empty() {
            write!(help, " [{title}: `{}`]", values.join("`, `")).unwrap();
        }
    };
    if arg.get_action().takes_values() {
        note("one of", arg.get_possible_values().iter().map(|it| it.get_name().into()).collect());
        let defaults = arg.get_default_values().iter().filter(|value| !value.is_empty());
        note("default", defaults.map(|value| value.display().to_string()).collect());
    }
    note("variable", arg.get_env().iter().map(|name| name.display().to_string()).collect());
    format!("| {} | {} |\n", cell(&format!("`{short}{arg}`")), help.trim())
}

/// Appends the section of a command, and then those of its subcommands.
fn describe(command: &Command, name: &str, page: &mut String) {
    let level = "#".repeat(name.split(' ').count().max(2));
    let about = command.get_long_about().or(command.get_about()).unwrap().to_string();
    let about = about.split("\n\n").map(|text| cell(&text)).collect::<Vec<_>>().join("\n\n");
    let usage = command.clone().render_usage();
    write!(page, "{level} {name}\n\n{about}\n\n```text\n{usage}\n```\n\n").unwrap();

    let children = command.get_subcommands().filter(|child| !child.is_hide_set());
    let children = children.map(|child| (child, format!("{name} {}", child.get_name())));
    let children: Vec<_> = children.collect();
    let link = |child: &Command| {
        let anchor = format!("{name} {}", child.get_name()).replace(' ', "-");
        format!("| [`{}`](#{anchor}) | {} |\n", child.get_name(), cell(child.get_about().unwrap()))
    };
    let mut tables = Vec::new();
    for (title, names) in groups(name.trim_start_matches("balsa").trim_start()) {
        let members = names.iter().map(|name| command.find_subcommand(name).unwrap());
        tables.push((title.to_lowercase(), members.map(link).collect::<String>()));
    }
    if tables.is_empty() {
        tables.push(("command".into(), children.iter().map(|it| link(it.0)).collect()));
    }

    let is_own = |arg: &&Arg| name == "balsa" || !(arg.is_global_set() || arg.get_id() == "help");
    let arguments = command.get_arguments().filter(|arg| !arg.is_hide_set()).filter(is_own);
    let arguments: String = arguments.map(row).collect();
    tables.push(("argument".into(), arguments));
    for (title, rows) in tables {
        if !rows.is_empty() {
            writeln!(page, "| {title} | meaning |\n|---|---|\n{rows}").unwrap();
        }
    }
    if let Some(notes) = command.get_after_long_help().or(command.get_after_help()) {
        write!(page, "```text\n{notes}\n```\n\n").unwrap();
    }
    for (child, name) in children {
        describe(child, &name, page);
    }
}

#[test]
fn the_page_of_commands_is_current() {
    let (mut balsa, mut page) = (definition().disable_help_subcommand(true), String::new());
    balsa.build();
    describe(&balsa, "balsa", &mut page);
    assert_generated("reference/commands.md", "node/src/cli/mod.rs", &page);
}
