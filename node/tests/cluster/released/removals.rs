//! The names of the release that this version has removed on purpose.

use std::fs;
use std::process::Command;

use super::{Release, Surface, root};

/// Each is written as the release's docs write it. Empty the list when a release is added.
const REMOVED: &[&str] =
    &["ModuleSchema.edition", "Limits.opaque_keys_min_ms", "balsa_sessions_limit"];

/// Whether `text` has `name`, other than as a part of a longer name.
fn mentions(text: &str, name: &str) -> bool {
    let continues = |letter: char| letter.is_alphanumeric() || "_-".contains(letter);
    text.match_indices(name).any(|(at, _)| {
        !text[..at].ends_with(continues) && !text[at + name.len()..].starts_with(continues)
    })
}

/// Fails if a name of the release is missing and not in [`REMOVED`], or if `example` is none of the
/// release's names: then they were not read properly.
#[track_caller]
pub(super) fn assert_none_is_gone(released: &Surface, current: &Surface, example: &str) {
    assert!(released.contains(example), "{example:?} is not among {released:#?}");
    let is_unlisted = |line: &&String| !REMOVED.iter().any(|name| mentions(line, name));
    let gone: Vec<_> = released.difference(current).filter(is_unlisted).collect();
    assert!(gone.is_empty(), "the release has these, and this version does not: {gone:#?}");
}

/// Whether the release's docs for users have `name`.
fn is_documented(release: &Release, name: &str) -> bool {
    let mut git = Command::new("git");
    git.args(["grep", "-qwF", "-e", name, release.commit, "--", "*.md"]);
    git.args([":!docs/internals", ":!node", ":!CHANGELOG.md", ":!CONTRIBUTING.md"]);
    let code = git.current_dir(root()).status().unwrap().code();
    assert!(matches!(code, Some(0 | 1)), "git has failed");
    code == Some(0)
}

#[test]
fn the_changelog_names_each_removal_that_the_release_has_documented() {
    let Some(release) = Release::newest() else { return };
    assert!(is_documented(&release, "balsa backup"));

    let changelog = fs::read_to_string(root().join("CHANGELOG.md")).unwrap();
    let newest = changelog.split("\n## ").nth(1).unwrap();
    for name in REMOVED.iter().filter(|name| is_documented(&release, name)) {
        assert!(mentions(newest, name), "the changelog has no upgrade step for {name:?}");
    }
}

#[test]
fn a_removal_does_not_cover_longer_names() {
    assert!(mentions("balsa import --strict VALUE", "--strict"));
    assert!(!mentions("balsa import --strict-types", "--strict"));
    assert!(!mentions("balsa_module_wanted", "module_wanted"));
}
