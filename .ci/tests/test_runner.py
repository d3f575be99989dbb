"""`.ci/test-rust` and `.ci/report`, with and without nextest, on a small workspace."""

import os
import re
import shutil
import subprocess

import pytest
from checkout import ROOT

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


@pytest.fixture(params=["1", "0"], ids=["nextest-if-installed", "cargo"])
def run(request, tmp_path):
    for name in ".ci", ".config":
        shutil.copytree(ROOT / name, tmp_path / name)
    (tmp_path / "src").mkdir()
    shutil.copy(ROOT / "node/skip/src/lib.rs", tmp_path / "src/skip.rs")
    (tmp_path / "src/lib.rs").write_text(TESTS)
    (tmp_path / "Cargo.toml").write_text('package = { name = "a", edition = "2024" }\n[workspace]')
    kept = "PATH", "HOME", "CARGO_HOME", "RUSTUP_HOME"
    env = {name: os.environ[name] for name in kept if name in os.environ}
    env["NEXTEST"] = request.param

    def run(*arguments, **more):
        command = [".ci/report", ".ci/test-rust", "--lib", "--", *arguments]
        ran = subprocess.run(command, cwd=tmp_path, env=env | more, capture_output=True, text=True)
        return ran.returncode, ran.stdout

    return run


def test_each_test_has_a_time_and_counts_once(run):
    status, printed = run()
    assert status != 0
    assert re.search(r"PASS \[ *\d+\.\d+s\] .*a::passes", printed)
    _, summary = printed.split("==> summary")
    assert re.search(r"FAILED a::fails at src/lib.rs\S+ the reason", summary)
    assert "FAILED a::aborts" in summary and "without false: a::skips" in summary
    assert summary.endswith("\nFAILED: 1 passed, 2 failed, 1 skipped\n")

    status, printed = run("s", "--skip", "fails", "--skip", "aborts")
    assert (status, printed.splitlines()[-1]) == (0, "total: 1 passed, 0 failed, 1 skipped")


def test_tests_that_fail_at_the_same_time_keep_their_reasons(run, tmp_path):
    tests = [f'#[test] fn t{n}() {{ panic!("reason {n}") }}' for n in range(12)]
    (tmp_path / "src/lib.rs").write_text("\n".join(tests))
    _, printed = run(TEST_JOBS="12")
    reasons = re.findall(r"FAILED t(\d+) at \S+ reason (\d+)", printed)
    assert sorted(reasons) == sorted((str(n), str(n)) for n in range(12))


def test_a_filter_that_selects_nothing_fails(run):
    status, printed = run("misspelt")
    assert status != 0 and "no tests to run" in printed


def test_a_test_that_hangs_is_ended(run, tmp_path):
    settings = tmp_path / ".config/nextest.toml"
    settings.write_text(settings.read_text().replace('"3m"', '"100ms"'))
    status, printed = run("--ignored", TEST_LIMIT="0.5")
    assert status != 0
    assert printed.endswith("FAILED a::hangs (TIMEOUT)\nFAILED: 0 passed, 1 failed, 0 skipped\n")
