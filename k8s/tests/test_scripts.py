"""The scripts in k8s/kind and docker/build.sh, without a cluster: options and errors.

k8s/tests/kind/cases runs them on kind.
"""

import os
import pathlib
import re
import subprocess
import sys
from collections.abc import Callable

import pytest
from conftest import ROOT

KIND = sorted(path.name for path in ROOT.glob("k8s/kind/*.sh") if path.name != "lib.sh")
SCRIPTS = [*(f"k8s/kind/{name}" for name in KIND), "docker/build.sh"]
PROGRAMS = ["balsa", "docker", "kind", "kubectl"]

Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def run(tmp_path):
    """Runs a script with these programs in place of PROGRAMS. Others of them are missing."""
    bin = tmp_path / "bin"
    bin.mkdir()
    for directory in reversed(os.get_exec_path()):
        for path in pathlib.Path(directory).glob("*"):
            (bin / path.name).unlink(missing_ok=True)
            if path.name not in PROGRAMS:
                (bin / path.name).symlink_to(path)

    def run(script, *arguments, **programs):
        for name, text in programs.items():
            (bin / name).unlink(missing_ok=True)
            (bin / name).write_text(f"#!/bin/sh\n{text}\n")
            (bin / name).chmod(0o755)
        env = {"PATH": str(bin), "HOME": str(tmp_path)}
        command = [ROOT / script, *arguments]
        return subprocess.run(command, capture_output=True, text=True, timeout=60, env=env)

    return run


def error(ran):
    assert ran.returncode != 0, ran
    last = ran.stderr.strip().splitlines()[-1]
    assert last.startswith("error: "), ran
    return last


@pytest.mark.parametrize("script", SCRIPTS)
def test_help_needs_no_programs(script, run):
    ran = run(script, "--help")
    assert (ran.returncode, ran.stderr) == (0, "")
    assert ran.stdout.startswith(pathlib.Path(script).name)


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_wrong_argument_is_reported(script, run):
    assert "--no-such" in error(run(script, "--no-such"))
    if script != "docker/build.sh":
        assert "soon" in error(run(script, "--timeout", "soon"))
        assert "--context needs a value" in error(run(script, "--context"))


@pytest.mark.parametrize("script", SCRIPTS)
def test_a_missing_program_is_reported(script, run):
    arguments = [ROOT / "k8s/base/kvstore.wasm"] if "swap" in script else []
    assert re.search(r"error: \w+ is missing; see https://\S+$", error(run(script, *arguments)))


def test_an_engine_or_cluster_that_does_not_answer_is_reported(run):
    ran = run("k8s/kind/start.sh", docker="exit 1", kind="", kubectl="")
    assert "engine does not answer" in error(ran)
    ran = run("k8s/kind/status.sh", kubectl="exit 1")
    assert "no cluster answers in context kind-balsa" in error(ran)


def test_options_select_the_cluster_and_the_namespace(run):
    arguments = ["--context", "other", "-n", "here"]
    ran = run("k8s/kind/status.sh", *arguments, kubectl='echo "$@" >&2; exit 1')
    assert ran.stderr.startswith("--context other --namespace here get ")


def test_an_incomplete_kind_cluster_is_reported(run):
    kubectl = "echo 'Error from server (NotFound): nodes are not found' >&2; exit 1"
    ran = run("k8s/kind/kind-with-registry.sh", docker="", kind="echo balsa", kubectl=kubectl)
    assert "the kind cluster balsa is incomplete" in error(ran)


def test_other_clusters_need_an_overlay(run):
    assert "--overlay" in error(run("k8s/kind/go_statefulset.sh", "--context", "other"))


def test_servers_are_not_deleted_if_fewer_would_return(run):
    kubectl = """case "$*" in
        *kustomize*) printf 'kind: StatefulSet\\n  replicas: 1\\n' ;;
        *.spec.replicas*) echo 3 ;;
    esac"""
    ran = run("k8s/kind/go_statefulset.sh", kubectl=kubectl)
    assert "there are 3 servers" in error(ran)
    assert "deleting" not in ran.stdout


@pytest.mark.parametrize("script", ["go_statefulset.sh", "go_pods.sh"])
def test_manifests_are_applied_on_the_servers_side(run, tmp_path, script):
    assert run(f"k8s/kind/{script}", kubectl='cd; echo "$*" >>calls').returncode == 0
    applies = re.findall(r" apply (.*) --kustomize", (tmp_path / "calls").read_text())
    assert applies == ["--server-side --force-conflicts"] * 2


def test_servers_that_do_not_become_ready_in_time_are_reported(run):
    kubectl = """case "$*" in *'rollout status statefulset/balsa --timeout=7s') exit 1 ;; esac"""
    ran = run("k8s/kind/go_statefulset.sh", "--timeout", "7", kubectl=kubectl)
    assert "not all servers are ready and up to date after 7 s" in error(ran)


def test_images_need_a_static_binary(run):
    python = str(pathlib.Path(sys.executable).resolve())
    assert "is dynamic" in error(run("docker/build.sh", "--binary", python, docker="exit 1"))


def test_a_large_image_is_reported(run):
    ran = run("docker/build.sh", docker='[ "$1" != image ] || echo 61500000')
    assert ran.returncode == 0 and "has 61 MB, more than 60" in ran.stderr


def test_a_module_that_is_too_large_for_a_configmap_is_refused(run, tmp_path):
    module = tmp_path / "module.wasm"
    module.write_bytes(b"x" * 1_000_001)
    assert "compress it" in error(run("k8s/kind/swap-module.sh", module))


def swap(
    run: Run, wait: str, *options: str, cases: str = "", **programs: str
) -> subprocess.CompletedProcess[str]:
    """Runs swap-module.sh, and writes the arguments of kubectl to the file `calls`.

    `wait` is the servers' `module wait`, as a command of the shell. `cases` are further answers of
    kubectl, which come first.
    """
    kubectl = f"""cd; echo "$*" >>calls; case "$*" in
        {cases}
        *'get pods'*) echo balsa-0 True ;;
        *'module inspect'*) printf 'name kv\\nhash abababababababab\\n' ;;
        *'config show'*) printf '[[module]]\\nname = "kv"\\npath = "kv.wasm"\\n' ;;
        *'module wait'*) {wait} ;;
    esac"""
    module = ROOT / "k8s/base/kvstore.wasm"
    return run("k8s/kind/swap-module.sh", *options, module, kubectl=kubectl, **programs)


UNCHANGED = "*'patch configmap'*) echo 'configmap/balsa patched (no change)' ;;"


def test_a_swap_prints_the_verdict_and_only_a_rejection_has_exit_code_5(run: Run) -> None:
    active, rejected, undecided = (swap(run, f"echo verdict; exit {code}") for code in [0, 5, 3])
    assert all("verdict" in ran.stdout for ran in [active, rejected, undecided])
    assert (active.returncode, active.stderr) == (0, "")
    assert rejected.returncode == 5 and "the cluster refuses abababababab" in error(rejected)
    assert undecided.returncode == 1 and "may still do so" in error(undecided)


def test_a_swap_limits_the_wait_only_if_it_has_a_timeout(run: Run) -> None:
    assert "module wait /dev/stdin" in swap(run, 'echo "$*"').stdout
    assert "wait --timeout 9s /dev/stdin" in swap(run, 'echo "$*"', "--timeout", "9").stdout


def test_a_swap_nudges_the_kubelets_after_the_wait_has_begun(run: Run, tmp_path) -> None:
    ran = swap(run, "until grep -q annotate calls; do sleep 0.1; done")
    assert (ran.returncode, ran.stderr) == (0, ""), ran
    calls = (tmp_path / "calls").read_text()
    assert calls.index("module wait") < calls.index("annotate pods")


@pytest.mark.parametrize(("so_far", "of_script"), [(5, 5), (3, 0)])
def test_a_swap_of_an_unchanged_file_waits_unless_the_file_is_rejected(
    run: Run, so_far: int, of_script: int
) -> None:
    cases = f"{UNCHANGED} *'wait --timeout 1s'*) echo old reason >&2; exit {so_far} ;;"
    ran = swap(run, "echo waited", cases=cases)
    assert ran.returncode == of_script, ran
    assert ("old reason" in ran.stdout) == (so_far == 5) == ("waited" not in ran.stdout)


def test_a_swap_can_skip_the_trial(run: Run) -> None:
    cases = "*'module push --skip-trial'*) : >pushed ;;"
    ran = swap(run, "[ -e pushed ] || exit 5", "--skip-trial", cases=cases)
    assert (ran.returncode, ran.stderr) == (0, ""), ran


@pytest.mark.parametrize(("of_check", "of_script"), [(1, 5), (5, 5), (3, 1)])
def test_a_failed_check_changes_nothing_and_only_a_rejection_has_exit_code_5(
    run: Run, of_check: int, of_script: int
) -> None:
    cases = f"""*'--against-cluster --skip-trial'*) exit {of_check} ;;
        *'patch configmap'*) echo patched ;;"""
    ran = swap(run, "exit 1", cases=cases)
    assert ran.returncode == of_script and "nothing was changed" in error(ran)
    assert "patched" not in ran.stdout


def test_a_swap_deploys_an_unchanged_file_that_a_rollback_has_replaced(run: Run) -> None:
    cases = f"""{UNCHANGED}
        *'balsa status') echo 'module kv: the files have abababababab, but a push or a rollback' ;;
        *'module retry kv') : >retried ;;"""
    ran = swap(run, "[ -e retried ] || exit 5", cases=cases)
    assert (ran.returncode, ran.stderr) == (0, ""), ran


@pytest.mark.parametrize(("of_save", "of_wait", "of_script"), [(0, 0, 0), (0, 5, 5), (2, 0, 1)])
def test_a_swap_saves_only_an_accepted_module_and_deploys_only_one_that_can_be_saved(
    run: Run, tmp_path, of_save: int, of_wait: int, of_script: int
) -> None:
    manifests = tmp_path / "my manifests"
    manifests.mkdir()
    for name in ["balsa.toml", "kustomization.yaml"]:
        (manifests / name).touch()
    balsa = f'[ "$1 $2" = "module save" ] && echo saved >>"$4/balsa.toml" && exit {of_save}'
    cases = "*'patch configmap'*) echo patched ;;"
    ran = swap(run, f"exit {of_wait}", "--save", str(manifests), cases=cases, balsa=balsa)
    assert ran.returncode == of_script, ran
    assert ("patched" in ran.stdout) == (of_save == 0)
    assert (manifests / "balsa.toml").read_text() == ("saved\n" if of_script == 0 else "")
