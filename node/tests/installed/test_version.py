"""node/build.rs finds the commit. A tiny crate takes the place of `balsa`."""

import os
import shutil

import pytest
from shell import ROOT, run


def commit(repository):
    git = "git", "-C", repository, "-c", "user.name=test", "-c", "user.email=test@example.com"
    run(*git, "add", ".")
    run(*git, "commit", "--allow-empty", "--no-gpg-sign", "--message", "Change")
    return run(*git, "rev-parse", "HEAD")[:12]


def built_from(sources, *variables, **options):
    return run("env", *variables, "cargo", "run", cwd=sources / "node", **options)


@pytest.fixture
def repository(clone):
    for name, text in {
        ".gitignore": "target",
        # build.rs watches these folders, and a missing one causes a new build each time.
        "sdk/src/lib.rs": "",
        "sdk/typescript/client/src/index.ts": "",
        "sdk/typescript/module/build/main.mjs": "",
        "sdk/typescript/module/src/index.ts": "",
        "node/.gitattributes": (ROOT / "node/.gitattributes").read_text(),
        "node/build.rs": (ROOT / "node/build.rs").read_text(),
        "node/Cargo.toml": '[package]\nname = "tiny"\nedition = "2024"',
        "node/src/main.rs": 'fn main() { print!(env!("BALSA_BUILT_FROM")) }',
    }.items():
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        (clone / name).write_text(text)
    run("git", "init", clone)
    return clone


@pytest.mark.parametrize("is_worktree", [False, True])
def test_a_new_commit_causes_a_new_build_and_no_change_causes_none(repository, is_worktree):
    first = commit(repository)
    if is_worktree:
        run("git", "worktree", "add", "../other", cwd=repository)
        repository = repository.with_name("other")
    run("git", "pack-refs", "--all", cwd=repository)
    assert built_from(repository) == first
    assert '"fresh":false' not in run(
        "cargo", "build", "--message-format=json", cwd=repository / "node"
    )
    assert commit(repository) == built_from(repository) != first
    run("git", "checkout", "--detach", first, cwd=repository)
    assert built_from(repository) == first


def test_an_archive_has_its_commit(repository, tmp_path):
    head = commit(repository)
    run("git", "archive", "--output", tmp_path / "a.tar", "HEAD", cwd=repository)
    run("tar", "-xf", "a.tar", cwd=tmp_path)
    assert built_from(tmp_path) == head


def test_cargo_install_needs_no_git(repository, tmp_path):
    head = commit(repository)
    (tmp_path / "git").symlink_to(shutil.which("false"))
    install = "cargo", "install", "--debug", "--root", tmp_path, "--git", repository.as_uri()
    run("env", f"PATH={tmp_path}:{os.environ['PATH']}", *install)
    assert run(tmp_path / "bin/tiny") == head


def test_a_copy_in_another_repository_has_only_a_given_commit(repository, tmp_path):
    (repository / ".git").rename(tmp_path / ".git")
    commit(tmp_path)
    assert built_from(repository, "BALSA_COMMIT=") == "unknown"
    assert built_from(repository, "BALSA_COMMIT=0123456789abcdef") == "0123456789ab"
    assert 'BALSA_COMMIT is "main"' in built_from(repository, "BALSA_COMMIT=main", status=101)
