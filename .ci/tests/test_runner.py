"""`.ci/test-rust` and `.ci/report`, with and without nextest, on a small workspace."""

import os
import re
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
    #[test] #[ignore] fn hangs() { loop { std::thread::park() } }
}
"""
PATH = f"{ROOT}/target/tools/nextest/bin:{os.environ['PATH']}"
either = pytest.mark.parametrize("run", ["nextest", "cargo", "busybox"], indirect=True)
nextest = pytest.mark.parametrize("run", ["nextest"], indirect=True)
cargo = pytest.mark.parametrize("run", ["cargo"], indirect=True)


@pytest.fixture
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


@either
def test_each_test_counts_once(run):
    status, printed = run("--skip", "aborts")
    assert status != 0
    _, summary = printed.split("==> summary")
    assert re.search(r"FAILED a::fails at src/lib.rs\S+ the reason", summary)
    assert summary.count("a::fails") == 1 and "without false: a::skips" in summary
    assert summary.endswith("\nFAILED: 1 passed, 1 failed, 1 skipped\n")

    status, printed = run("s", "--skip", "fails", "--skip", "aborts")
    assert (status, printed.splitlines()[-1]) == (0, "total: 1 passed, 0 failed, 1 skipped")


@nextest
def test_each_test_has_a_time_and_a_process(run):
    status, printed = run()
    assert status != 0
    assert re.search(r"PASS \[ *\d+\.\d+s\] .*a::passes", printed)
    _, summary = printed.split("==> summary")
    assert "FAILED a::aborts" in summary
    assert summary.endswith("\nFAILED: 1 passed, 2 failed, 1 skipped\n")


@cargo
def test_a_program_that_crashes_counts_as_a_failure(run):
    status, printed = run("aborts")
    assert status != 0
    _, summary = printed.split("==> summary")
    assert re.search(r"a-\w+ has ended early .*SIGABRT", summary)
    assert summary.endswith("\nFAILED: 0 passed, 1 failed, 0 skipped\n")


@either
def test_tests_that_fail_at_the_same_time_keep_their_reasons(run, tmp_path):
    tests = [f'#[test] fn t{n}() {{ panic!("reason {n}") }}' for n in range(12)]
    (tmp_path / "src/lib.rs").write_text("\n".join(tests))
    _, printed = run(TEST_JOBS="12")
    reasons = re.findall(r"FAILED t(\d+) at \S+ reason (\d+)", printed)
    assert sorted(reasons) == sorted((str(n), str(n)) for n in range(12))


@either
def test_a_filter_that_selects_nothing_fails(run):
    status, printed = run("misspelt")
    assert status != 0 and "no tests to run" in printed


@nextest
def test_a_test_that_hangs_is_ended(run, tmp_path):
    settings = tmp_path / ".config/nextest.toml"
    settings.write_text(settings.read_text().replace('"3m"', '"100ms"'))
    status, printed = run("--ignored")
    assert status != 0
    assert printed.endswith("FAILED a::hangs (TIMEOUT)\nFAILED: 0 passed, 1 failed, 0 skipped\n")


@cargo
def test_a_program_that_hangs_is_ended(run):
    status, printed = run("--ignored", TEST_LIMIT="0.5")
    assert status != 0 and "has ended early (exit status: 124)" in printed
    assert printed.endswith("\nFAILED: 0 passed, 1 failed, 0 skipped\n")


def test_the_summary_names_a_test_that_cargo_has_not_seen_end():
    slow = [f"test a::{name} has been running for over 60 seconds" for name in ("slow", "hangs")]
    command = [ROOT / ".ci/report", "printf", "%s\\n", *slow, "test a::slow ... ok"]
    printed = subprocess.check_output(command, env={"PATH": PATH}, text=True)
    assert re.findall("FAILED .*", printed) == ["FAILED a::hangs (unfinished)"]


@either
def test_a_process_that_a_test_leaves_holds_up_nothing(run, tmp_path):
    # It ends when the file is removed.
    (tmp_path / "held").touch()
    waits = '"sh").args(["-c", "while [ -e held ]; do sleep 0.1; done"]'
    leaves = f"#[test] fn leaves() {{ std::process::Command::new({waits}).spawn().unwrap(); }}"
    (tmp_path / "src/lib.rs").write_text(leaves)
    try:
        status, printed = run()
    finally:
        (tmp_path / "held").unlink()
    assert (status, printed.splitlines()[-1]) == (0, "total: 1 passed, 0 failed, 0 skipped")
