"""What `make` and `.ci/run` promise, with a fake in place of each program that they start."""

import os
import shutil
import subprocess

import pytest
from checkout import ROOT

FAILING = """#!/bin/sh
case "$0 $*" in {}) exit 1 ;; esac
"""
SKIPPING = r"""#!/bin/sh
case "$0 $*" in
    *nextest*--lib*)
        echo '==> SKIPPED: without nginx: a::b' >>"$BALSA_SKIPPED"
        echo '  Summary [ 1s] 3 tests run: 3 passed, 9 skipped' ;;
    .ci/setup*) echo "$*" >>installed ;;
    *python*k8s/tests*) echo 'SKIPPED [7] k8s/tests/test_c.py:3: without Helm' ;;
esac
"""
PROGRAMS = """bin/cargo bin/cargo-deny bin/install .ci/setup .ci/features .ci/previous .ci/version
    .ci/cache k8s/tests/kind/run target/debug/balsa target/venv/bin/python target/venv/ready
    target/previous/path .ci/sbom .ci/site bin/npm sdk/typescript/node_modules/.ready
    sdk/typescript/runtime/cargo modules/build kvstore-wasm/sources
    sdk/typescript/runtime/sources"""
SCRIPTS = """Makefile .ci/run .ci/report .ci/test-rust .ci/recipes.sh .ci/phases .ci/check
    .ci/together modules/recipes node/recipes node/dev/bench/recipes node/dev/package/recipes"""


def run(checkout, program, *command):
    for name in PROGRAMS.split():
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / name).write_text(program)
        (checkout / name).chmod(0o755)
    for name in SCRIPTS.split():
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, checkout / name)
    for name in "kvstore-wasm/sources.sha256", "sdk/typescript/runtime/sources.sha256":
        (checkout / name).touch()
    (checkout / "modules/counter-c").mkdir(parents=True, exist_ok=True)
    (checkout / "modules/counter-c/Makefile").write_text("compiler:\n")
    options = {"cwd": checkout, "env": {"PATH": f"{checkout}/bin:{os.defpath}"}}
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


@pytest.mark.parametrize("ci", ["CI=", "CI=true"])
def test_make_run_and_make_test_install_only_compilers(tmp_path, ci):
    ran = run(tmp_path, SKIPPING, "env", ci, "make", "run", "test")
    assert ran.returncode == 0, ran.stdout + ran.stderr
    assert set((tmp_path / "installed").read_text().split()) == {"build", "wasm"}


@pytest.mark.parametrize(("command", "status"), [("make test ALL=1", 0), (".ci/run", 1)])
def test_skipped_tests_are_in_one_list_and_fail_only_ci(tmp_path, command, status):
    ran = run(tmp_path, SKIPPING, *command.split())
    _, summary = ran.stdout.split("==> summary")
    assert "skipped:\n  without Helm: 7 in k8s/tests/test_c.py\n  without nginx: a::b\n" in summary
    assert ran.returncode == status


@pytest.mark.parametrize(
    ("failing", "passes"),
    [
        ("nothing", True),
        ("*cargo*clippy*--workspace*", False),
        ("*nextest*--lib*", False),
        ("*cargo*--doc*", False),
        ("*nextest*alone::*", False),
        ("*python*modules/etcd*", False),
        ("*python*k8s/tests*", False),
        ("*npm*' test '*", False),
        ("'k8s/tests/kind/run images '*", False),
    ],
)
def test_ci_fails_if_any_runner_of_tests_fails(tmp_path, failing, passes):
    ran = run(tmp_path, FAILING.format(failing), ".ci/run")
    assert (ran.returncode == 0) == passes, ran.stdout + ran.stderr


def test_ci_saves_its_cache_before_the_tests_and_after_they_have_failed(tmp_path):
    program = """#!/bin/sh
case "$0 $*" in
    '.ci/cache save') echo save >>steps ;;
    *nextest*--skip*alone::*) echo tests >>steps; exit 1 ;;
esac
"""
    assert run(tmp_path, program, ".ci/run").returncode != 0
    assert (tmp_path / "steps").read_text().split() == ["save", "tests", "save"]


@pytest.mark.parametrize("target", ["tset", "test-tset", "bench-tset", "all"])
def test_an_unknown_target_fails(tmp_path, target):
    ran = run(tmp_path, "#!/bin/sh\n", "make", target)
    assert ran.returncode != 0 and f"target '{target}'" in ran.stderr
