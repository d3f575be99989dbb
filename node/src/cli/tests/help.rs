//! The groups and examples of `--help`.

use super::*;
use crate::cli::help::{examples, groups};

/// The paths of all commands that the help lists, such as `module push`.
fn listed(command: &clap::Command, path: &str) -> Vec<String> {
    let mut paths = Vec::new();
    for child in command.get_subcommands().filter(|child| !child.is_hide_set()) {
        let path = format!("{path} {}", child.get_name()).trim_start().to_owned();
        paths.extend(listed(child, &path));
        paths.push(path);
    }
    paths
}

/// The arguments that a shell makes of a line.
fn words(line: &str) -> Vec<String> {
    let mut shell = std::process::Command::new("sh");
    let printed = shell.arg("-c").arg(format!("printf '%s\\n' {line}")).output().unwrap();
    assert!(printed.status.success(), "{line}");
    String::from_utf8(printed.stdout).unwrap().lines().map(String::from).collect()
}

fn help_of(path: &str) -> String {
    let arguments: Vec<_> = path.split_whitespace().chain(["--help"]).collect();
    Shell::new(&arguments).run().exits(Exit::Ok).text().into()
}

#[test]
fn help_is_a_result_and_lists_the_exit_codes() {
    let ran = Shell::new(&["--help"]).run().exits(Exit::Ok);
    for code in 0..=5 {
        assert!(ran.text().contains(&format!("\n  {code}  ")), "{}", ran.text());
    }
    assert!(ran.err.is_empty());
}

#[test]
fn the_help_of_commands_that_print_lines_describes_them() {
    for command in ["list", "watch", "audit"] {
        let ran = Shell::new(&[command, "--help"]).run().exits(Exit::Ok);
        assert!(ran.text().contains("\nA line "), "{}", ran.text());
    }
}

#[test]
fn the_help_names_the_first_step_before_any_command() {
    let help = help_of("");
    let (before, _) = help.split_once(" commands:\n").unwrap();
    assert!(before.contains("`balsa module new shop`") && before.contains("`balsa up`"), "{help}");
    assert!(help.contains("--endpoints <HOST:PORT,...>"), "{help}");
    assert_eq!(Shell::new(&[]).run().exits(Exit::Usage).err, help);
}

#[test]
fn each_command_is_in_one_group() {
    let balsa = definition();
    for (path, command) in [("", &balsa), ("module", balsa.find_subcommand("module").unwrap())] {
        let mut grouped: Vec<_> = groups(path).iter().flat_map(|it| it.1).copied().collect();
        let shown = command.get_subcommands().filter(|child| !child.is_hide_set());
        let mut all: Vec<_> = shown.map(clap::Command::get_name).collect();
        grouped.sort_unstable();
        all.sort_unstable();
        assert_eq!(grouped, all);

        let help = help_of(path);
        for name in all {
            assert_eq!(help.matches(&format!("\n  {name}  ")).count(), 1, "{name}: {help}");
        }
        assert!(help.lines().all(|line| line.len() <= 100), "{help}");
    }
}

#[test]
fn each_command_shows_an_example_that_it_accepts() {
    let paths = listed(&definition(), "");
    for path in &paths {
        let (help, examples) = (help_of(path), examples(path));
        assert!(!examples.is_empty(), "`balsa {path}` has no example");

        for example in examples {
            assert!(help.contains(&format!("\n  {example}\n")), "{help}");
            let own = words(example.split(['|', '>']).next().unwrap());
            assert!(own.iter().skip(1).zip(path.split(' ')).all(|(a, b)| a == b), "{example}");
            parse(own.into_iter().map(Into::into)).unwrap_or_else(|it| panic!("{example}: {it}"));
        }
    }

    let headings = include_str!("../help/examples.txt").lines().filter(|it| it.starts_with('['));
    assert_eq!(headings.count(), paths.len(), "an example is of no command");
}

#[test]
fn a_command_without_its_first_word_is_named_in_full() {
    for (typed, meant) in [
        ("push", "'balsa module push'"),
        ("new", "'balsa module new', 'balsa token new'"),
        ("init", "'balsa module new'"),
        ("version", "'balsa --version'"),
    ] {
        let ran = Shell::new(&[typed]).run().exits(Exit::Usage);
        assert!(ran.err.contains(meant), "{}", ran.err);
    }

    let ran = Shell::new(&["cert", "new"]).run().exits(Exit::Usage);
    assert!(!ran.err.contains("module new"), "{}", ran.err);
}
