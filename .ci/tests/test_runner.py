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
    env |= {"PATH": PATH, "NEXTEST": "1" if request.param == "nextest" else "0"}
    if request.param == "busybox":
        env["PATH"] = f"{BUSYBOX}:{PATH}"

    def run(*arguments, **more):
        command = ["sh", ".ci/report", "sh", ".ci/test-rust", "--lib", "--", *arguments]
        ran = subprocess.run(command, cwd=tmp_path, env=env | more, capture_output=True, text=True)
        return ran.returncode, ran.stdout

    return run


@pytest.mark.parametrize("test", ["fails", "aborts"])
def test_a_failed_test_fails_the_run(run, test):
    status, printed = run("passes", test)
    assert status != 0 and " 1 failed, " in printed.splitlines()[-1], printed


def test_a_skipped_test_fails_the_run_only_in_ci(run):
    status, printed = run("passes", "skips")
    assert (status, printed.splitlines()[-1]) == (0, "total: 1 passed, 0 failed, 1 skipped")

    status, printed = run("passes", "skips", CI="true")
    assert status != 0 and "without false: a::skips" in printed


def test_a_filter_that_selects_no_test_fails_the_run(run):
    status, printed = run("misspelt")
    assert status != 0 and "no tests to run" in printed
