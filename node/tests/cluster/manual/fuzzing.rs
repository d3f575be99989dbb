//! The guide to `balsa module fuzz` works: with its edits, its commands print what it shows.

use std::fs;
use std::path::Path;
use std::process::Stdio;

use super::section;
use crate::harness::projects::{BUILD, new_project, target_dir};
use crate::harness::{program_at, turn};

/// Applies a part of a diff to the one file that it fits.
pub(super) fn edit(project: &Path, hunk: &str) {
    let [old, new] = ['+', '-'].map(|other| {
        let lines = hunk.split_inclusive('\n').filter(|line| !line.starts_with(other));
        lines.map(|line| &line[1..]).collect::<String>()
    });
    let mut places = 0;
    let proto = format!("proto/{}.proto", project.file_name().unwrap().display());
    for file in [&*proto, "src/lib.rs", "src/tests.rs"].map(|it| project.join(it)) {
        let text = fs::read_to_string(&file).unwrap();
        if text.contains(&old) {
            places += text.matches(&old).count();
            fs::write(file, text.replace(&old, &new)).unwrap();
        }
    }
    assert_eq!(places, 1, "{hunk}");
}

/// Without spaces, numbers and the requests of steps, which depend on the search.
fn words(text: &str) -> String {
    let lines = text.lines().map(|line| line.split("\"request\"").next().unwrap());
    lines.collect::<String>().replace(|it: char| it.is_ascii_digit() || it == ' ', "")
}

pub(super) async fn run(project: &Path, command: &str, shown: &str) {
    let programs = Path::new(env!("CARGO_BIN_EXE_balsa")).parent().unwrap().display();
    let mut shell = program_at(Path::new("sh"));
    shell.args(["-c", &format!("exec {command} 2>&1")]).current_dir(project);
    shell.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
    shell.env("CARGO_TARGET_DIR", target_dir()).env("CARGO_NET_OFFLINE", "true");
    shell.stdin(Stdio::null()).kill_on_drop(true);
    let output = tokio::time::timeout(BUILD, shell.output()).await.expect("it ends").unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    eprintln!("$ {command}\n{printed}");
    let printed = words(&printed);
    words(shown).split("...").fold(&printed[..], |rest, part| {
        rest.split_once(part).unwrap_or_else(|| panic!("{command} does not print {part}")).1
    });
    let fails = shown.contains("NOT OK") || shown.contains("FAILED");
    assert_eq!(output.status.success(), !fails, "{command}");
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long"]
    async fn a_bug_is_found_kept_as_a_test_and_mended() {
        let _turn = turn().await;
        let guide = section("docs/modules/testing.md", "Searching for bugs");
        let mut blocks = guide.split("```").skip(1).step_by(2);
        assert_eq!(blocks.next(), Some("console\n$ balsa module new pantry && cd pantry\n"));
        let project = new_project("pantry").await;
        for block in blocks {
            if let Some(diff) = block.strip_prefix("diff\n") {
                diff.split("@@\n").for_each(|hunk| edit(&project, hunk));
                continue;
            }
            for step in block.strip_prefix("console\n$ ").unwrap().split("\n$ ") {
                let (command, shown) = step.split_once('\n').unwrap();
                run(&project, command, shown).await;
            }
        }
        assert_eq!(fs::read_dir(project.join("tests/fuzz")).unwrap().count(), 1);
    }
}
