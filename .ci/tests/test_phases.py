"""`.ci/run` and the phases of `make test`, with fake programs."""

import os
import re
import shutil
import signal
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
    sdk/typescript/runtime/cargo modules/build kvstore-wasm/sources
    sdk/typescript/runtime/sources"""
SCRIPTS = """Makefile .ci/run .ci/report .ci/test-rust .ci/recipes.sh .ci/phases .ci/check
    .ci/together modules/recipes node/recipes node/dev/bench/recipes node/dev/package/recipes"""
# Notes the niceness of the main program of each phase. Some wait for another one of the same
# step, and so fail unless they run at the same time.
WATCHING = r"""#!/bin/sh
case "$0 $*" in
    .ci/setup*manifests) [ "$*" != "build manifests" ] || exit 0; phase=tools waits=static ;;
    *cargo*rustc*) phase=static ;;
    *cargo*--no-run*) phase=build waits=kind ;;
    .ci/previous*) phase=previous ;;
    *nextest*--lib*) phase=units ;;
    'k8s/tests/kind/run ') phase=kind ;;
    *nextest*'--skip alone::'*) phase=clusters waits=docs ;;
    *python*modules/etcd*) phase=etcd ;;
    *npm*' test '*) phase=typescript ;;
    *python*node/tests/site*) phase=docs ;;
    *nextest*alone::*) phase=alone waits='manifests seeds' ;;
    *python*k8s/tests*) phase=manifests waits=seeds ;;
    *nextest*fixed::*) phase=seeds ;;
    *) exit 0 ;;
esac
for other in $waits; do
    timeout 60 sh -c "until grep -qs '^$other ' phases; do sleep 0.05; done" || exit
done
echo "$phase $(nice)" >>phases
"""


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


@pytest.mark.parametrize(("setting", "is_used"), [("SYSTEM_NODE=", True), ("SYSTEM_NODE=1", False)])
def test_the_installed_nodejs_comes_before_that_of_the_system(tmp_path, setting, is_used):
    npm = tmp_path / "target/nodejs/npm"
    npm.parent.mkdir(parents=True)
    npm.write_text("#!/bin/sh\necho the installed npm\n")
    npm.chmod(0o755)
    ran = run(tmp_path, SKIPPING, "make", "test-typescript-built", setting)
    assert (ran.returncode, "the installed npm" in ran.stdout) == (0, is_used)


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


def test_the_steps_run_in_turn_and_their_phases_at_the_same_time(tmp_path):
    ran = run(tmp_path, WATCHING, ".ci/run")
    assert ran.returncode == 0, ran.stdout
    phases = dict(line.split() for line in (tmp_path / "phases").read_text().splitlines())
    order = "static tools kind build previous units etcd typescript docs clusters"
    assert list(phases) == [*order.split(), "seeds", "manifests", "alone"]
    idle = {"build", "previous", "manifests", "seeds"}
    assert phases == {name: str(19 if name in idle else os.nice(0)) for name in phases}


def test_phases_can_be_interrupted(tmp_path):
    program = "#!/bin/sh\nsed -n 's/^SigIgn:/ignored/p' /proc/self/status\n"
    ran = run(tmp_path, program, "env", "--default-signal", "make", "test")
    masks = re.findall(r"ignored\s+(\w+)", ran.stdout)
    assert masks and not any(int(mask, 16) & 1 << signal.SIGINT - 1 for mask in masks)


def test_arguments_keep_their_quotes(tmp_path):
    program = "#!/bin/sh\nprintf '[%s]' \"$@\"\n"
    ran = run(tmp_path, program, "make", "test-etcd-built", "TEST_ETCD_ARGS=-k 'a or *'")
    assert ran.stdout.endswith("[-m][not long][-k][a or *]")


@pytest.mark.parametrize("target", ["tset", "test-tset", "bench-tset", "all"])
def test_an_unknown_target_fails(tmp_path, target):
    ran = run(tmp_path, "#!/bin/sh\n", "make", target)
    assert ran.returncode != 0 and f"target '{target}'" in ran.stderr


# Releases name these in their documents, workflows and errors.
RELEASED = """audit bench bench-cold bench-fuzz bench-history bench-live bench-swap bench-tables
    bench-typescript booking-page build check dist docs etcd-module help images images-from-binary
    modules npm-packages package previous publish-check release run setup setup-test shipped-module
    simulate soak static static-etcd test test-alone test-bare test-build test-clusters
    test-databases test-dist test-docs test-docs-built test-etcd test-etcd-built test-etcd-long
    test-format-2 test-format-3 test-helm test-kind-on-balsa test-kubernetes test-kubernetes-long
    test-long test-manifests test-package test-platforms test-quick test-released test-rust-long
    test-rustdoc test-seeds test-tools test-typescript test-typescript-built test-typescript-long
    test-units typescript-runtime"""


@pytest.mark.parametrize("target", RELEASED.split())
def test_a_released_target_has_a_recipe(target):
    ran = subprocess.run(["make", "--dry-run", target], cwd=ROOT, capture_output=True, text=True)
    assert ran.returncode == 0, ran.stderr
    script, *arguments = ran.stdout.splitlines()[-1].split()
    if arguments == [target]:
        cases = re.findall(r"^    ([\w |-]+)\)", (ROOT / script).read_text(), re.M)
        assert target in " ".join(cases).split()
