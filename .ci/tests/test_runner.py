"""A test in Rust that fails or is skipped fails the run, with and without nextest."""

import os
import shutil
import subprocess

import pytest
from checkout import BUSYBOX, ROOT

TESTS = """
mod skip;
mod a {
    #[test] fn passes() {}
    #[test] fn fails() { panic!("the reason") }
    #[test] fn aborts() { std::process::abort() }
    #[test] fn skips() { crate::skip::lacks("false --version"); }
}
"""
# The cargo of a machine without nextest.
PLAIN_CARGO = """#!/bin/sh
[ "$1" != nextest ] && exec cargo "$@"
"""
PATH = f"{ROOT}/target/tools/nextest/bin:{os.environ['PATH']}"


@pytest.fixture(params=["nextest", "cargo", "busybox"])
def run(request, tmp_path):
    if request.param == "nextest" and not shutil.which("cargo-nextest", path=PATH):
        pytest.skip("without nextest")
    if request.param == "busybox" and not BUSYBOX.exists():
        pytest.skip("without BusyBox")
    for name in ".ci", ".config":
        shutil.copytree(ROOT / name, tmp_path / name)
    (tmp_path / "src").mkdir()
    shutil.copy(ROOT / "node/dev/skip/src/lib.rs", tmp_path / "src/skip.rs")
    (tmp_path / "src/lib.rs").write_text(TESTS)
    (tmp_path / "Cargo.toml").write_text('package = { name = "a", edition = "2024" }\n[workspace]')
    kept = "HOME", "CARGO_HOME", "RUSTUP_HOME"
    env = {name: os.environ[name] for name in kept if name in os.environ}
    env["PATH"] = PATH
    if request.param != "nextest":
        (tmp_path / "plain-cargo").write_text(PLAIN_CARGO)
        env["CARGO"] = f"sh {tmp_path}/plain-cargo"
    if request.param == "busybox":
        env["PATH"] = f"{BUSYBOX}:{PATH}"

    def run(*arguments, **more):
        command = ["sh", ".ci/report", "sh", ".ci/test-rust", "--lib", "--", *arguments]
        ran = subprocess.run(command, cwd=tmp_path, env=env | more, capture_output=True, text=True)
        return ran.returncode, ran.stdout

    return run


def test_a_failed_test_fails_the_run_and_the_summary_has_its_reason(run):
    status, printed = run("passes", "fails")
    assert status != 0 and printed.endswith("FAILED: 1 passed, 1 failed, 0 skipped\n"), printed
    _, summary = printed.split("==> summary")
    assert "a::fails" in summary and "the reason" in summary, summary


def test_a_crashed_test_fails_the_run(run):
    status, printed = run("passes", "aborts")
    assert status != 0 and "FAILED" in printed.splitlines()[-1], printed


def test_a_skipped_test_fails_the_run_only_in_ci(run):
    status, printed = run("passes", "skips")
    assert (status, printed.splitlines()[-1]) == (0, "total: 1 passed, 0 failed, 1 skipped")

    status, printed = run("passes", "skips", CI="true")
    assert status != 0 and "without false: a::skips" in printed


def test_a_filter_that_selects_no_test_fails_the_run(run):
    status, printed = run("misspelt")
    assert status != 0 and "no tests to run" in printed
