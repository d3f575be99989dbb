"""`.ci/run` and the phases of `make test`, with fake programs."""

import os
import re
import shutil
import subprocess

import pytest
from checkout import ROOT

# Stands for every program. It fails in one phase of each kind.
FAKE = r"""#!/bin/sh
case "$0 $*" in
    *nextest*--lib*)
        printf '  %s\n' 'FAIL [ 1s] a::quiet' 'FAIL [ 1s] a::b' \
            "thread 'a::b' (7) panicked at a.rs:1:2:" 'the reason' 'Summary 0 passed, 2 failed'
        exit 101 ;;
    *cargo*--doc*) yes 'test result: ok' | head -n 30 ;;
    *python*modules/etcd*) echo 'FAILED test_c.py::test_d - assert 0'; exit 1 ;;
    *npm*' test '*) echo ' FAIL  e.test.ts > f'; echo '      Tests  1 failed (1)'; exit 1 ;;
    'k8s/tests/kind/run ') echo '    12 s  ERROR: a value is lost'; exit 1 ;;
esac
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
    sdk/typescript/runtime/cargo modules/build kvstore-wasm/sources sdk/typescript/runtime/sources"""


def run(checkout, program, *command):
    for name in PROGRAMS.split():
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / name).write_text(program)
        (checkout / name).chmod(0o755)
    for name in "Makefile", ".ci/run", ".ci/report", ".ci/test-rust":
        shutil.copy(ROOT / name, checkout / name)
    for name in "kvstore-wasm/sources.sha256", "sdk/typescript/runtime/sources.sha256":
        (checkout / name).touch()
    (checkout / "modules/counter-c").mkdir(parents=True, exist_ok=True)
    (checkout / "modules/counter-c/Makefile").write_text("compiler:\n")
    options = {"cwd": checkout, "env": {"PATH": f"{checkout}/bin:{os.defpath}"}}
    return subprocess.run(command, capture_output=True, text=True, check=False, **options)


@pytest.mark.parametrize("ci", ["CI=", "CI=true"])
def test_the_first_tier_needs_only_compilers_and_names_the_others(tmp_path, ci):
    ran = run(tmp_path, SKIPPING, "env", ci, "make", "run", "test")
    *_, wider, totals = ran.stdout.splitlines()
    assert (ran.returncode, totals) == (0, "total: 2 passed, 0 failed, 1 skipped")
    assert "make test ALL=1" in wider and "make test-long" in wider
    assert set((tmp_path / "installed").read_text().split()) == {"build", "wasm"}


@pytest.mark.parametrize(("command", "status"), [("make test ALL=1", 0), (".ci/run", 1)])
def test_skipped_tests_are_in_one_list_and_fail_only_ci(tmp_path, command, status):
    ran = run(tmp_path, SKIPPING, *command.split())
    _, summary = ran.stdout.split("==> summary")
    assert "skipped:\n  without Helm: 7 in k8s/tests/test_c.py\n  without nginx: a::b\n" in summary
    assert ran.returncode == status


def test_failures_hide_no_phase_and_the_last_lines_have_times_and_reasons(tmp_path):
    ran = run(tmp_path, FAKE, ".ci/run")
    assert ran.returncode != 0
    end = " ".join(" ".join(ran.stdout.splitlines()[-20:]).split())
    results = dict(re.findall(r"([a-z-]+) (FAILED )?\d+ s", end))
    assert {"check", "test-manifests", "test-clusters", "test-alone", "test-seeds"} < set(results)
    failed = {name for name, result in results.items() if result}
    phases = "etcd-built", "typescript-built", "units", "beside"
    assert failed == {"test", *(f"test-{phase}" for phase in phases)}
    assert "Tests 1 failed" in end and "e.test.ts > f" in end
    for reason in "a::b at a.rs:1:2: the reason", "a::quiet", "test_d - assert 0", "value is lost":
        assert reason in end
