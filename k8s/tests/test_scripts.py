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
from conftest import ROOT, rendered

KIND = sorted(path.name for path in ROOT.glob("k8s/kind/*.sh") if path.name != "lib.sh")
SCRIPTS = [*(f"k8s/kind/{name}" for name in KIND), "docker/build.sh"]
PROGRAMS = ["docker", "kind", "kubectl"]

Run = Callable[..., subprocess.CompletedProcess[str]]


@pytest.fixture
def run(tmp_path):
    """Runs a script with these programs as docker, kind and kubectl. Others of them are missing."""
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


def test_fewer_servers_need_an_option(run):
    kubectl = """case "$*" in
        *kustomize*) printf 'kind: StatefulSet\\n  replicas: 3\\n' ;;
        *.spec.replicas*) echo 5 ;;
    esac"""
    for script in ["k8s/kind/start.sh", "k8s/kind/go_statefulset.sh"]:
        assert "--fewer" in error(run(script, docker="", kind="", kubectl=kubectl))
    assert run("k8s/kind/go_statefulset.sh", "--fewer", kubectl=kubectl).returncode == 0


def rollout_error(run, first_is_ready=True, second_role="follower"):
    """The error of rollout.sh if three servers have an old template, and none gets a new one."""
    kubectl = f"""case "$*" in
        *generation*) echo 1 1 3 old new ;;
        *deletionTimestamp*)
            echo 'balsa-0|old|{first_is_ready}|{str(first_is_ready).lower()}|'
            printf 'balsa-%s|old|True|true|\\n' 1 2
            ;;
        *'get pods'*) echo balsa-1 True ;;
        *'balsa status') printf 'balsa-%s 1\\n' '0 1 leader' '1 2 {second_role}' '2 3 follower' ;;
    esac"""
    return error(run("k8s/kind/rollout.sh", "--timeout", "1", kubectl=kubectl))


def test_no_server_restarts_while_the_others_are_not_healthy(run):
    learner, leader = (rollout_error(run, second_role=role) for role in ["learner", "leader"])
    assert "balsa-2 cannot be restarted now: balsa-1 is not a voter" in learner
    assert "balsa-2 cannot be restarted now: there is not exactly one leader" in leader


def test_a_server_that_is_not_ready_restarts_first(run):
    assert "balsa-0 did not become ready" in rollout_error(run, first_is_ready=False)


@pytest.mark.parametrize("first_is_ready", [True, False])
def test_a_template_with_which_a_server_is_stuck_reaches_no_other(run, first_is_ready):
    kubectl = f"""case "$*" in
        *generation*) echo 1 1 3 old new ;;
        *deletionTimestamp*)
            printf 'balsa-%s|\\n' '0|old|{first_is_ready}|true' '1|old|False|false' '2|new|False|'
            ;;
        *'delete pod'*) echo deleted ;;
    esac"""
    ran = run("k8s/kind/rollout.sh", "--timeout", "1", kubectl=kubectl)
    assert "deleted" not in ran.stdout
    assert "balsa-1 cannot be restarted now" in error(ran)


def test_the_rollout_owns_no_field_of_the_statefulset_while_it_waits(run, tmp_path):
    # As in Kubernetes, a patch makes its sender an owner, and the order of the owners can change.
    kubectl = """cd; case "$*" in
        *merge*) printf '%s\\n' helm controller balsa-rollout >owners; echo "$*" >>patches ;;
        *managedFields*.manager*) cat owners; sort -o owners owners ;;
        *'"test"'*/0/manager*balsa-rollout*'"remove"'*/0\\"*) sed -i 1d owners ;;
        *'--type json'*) exit 1 ;;
        *generation*) echo 1 1 1 old new ;;
        *deletionTimestamp*) echo 'balsa-0|old|False|false|' ;;
        *'delete pod'*) cp owners waiting ;;
    esac"""
    assert "did not become" in error(run("k8s/kind/rollout.sh", "--timeout", "1", kubectl=kubectl))
    for moment in ["waiting", "owners"]:
        assert (tmp_path / moment).read_text().split() == ["controller", "helm"]
    patches = (tmp_path / "patches").read_text().splitlines()
    assert patches and all("--field-manager balsa-rollout" in it for it in patches)


def test_a_server_is_restarted_again_if_helm_or_an_older_job_has_held_it_back(run):
    kubectl = """cd; case "$*" in
        *generation*) echo 1 1 1 old new ;;
        *deletionTimestamp*) echo 'balsa-0|old|False|false|' ;;
        *updateStrategy.type*) [ -e held ] && echo OnDelete || echo RollingUpdate | tee held ;;
        *'delete pod'*) echo deleted ;;
    esac"""
    ran = run("k8s/kind/rollout.sh", "--timeout", "1", kubectl=kubectl)
    assert ran.stdout.count("deleted") == 2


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
    run: Run, trial: str, *options: str, cases: str = "", **programs: str
) -> subprocess.CompletedProcess[str]:
    """Runs swap-module.sh on a cluster that refuses the file, and activates a push of it.

    `trial` is the servers' answer to `module trial -o json`, as a command of the shell. `cases`
    are further answers of kubectl, which come first. They find the module's row in `$row`.
    """
    row = '"hash":"q6urq6urq6ur","index":"9","name":"kv"'
    kubectl = f"""cd; row='{row}'; case "$*" in
        {cases}
        *'get pods'*) echo balsa-0 True ;;
        *'module inspect'*) : >history; printf 'name kv\\nhash abababababababab\\n' ;;
        *'config show'*) printf '[[module]]\\nname = "kv"\\npath = "kv.wasm"\\n' ;;
        *'patch configmap'*) echo '{{{row},"refused":{{}}}}' >history ;;
        *'module push --skip-trial'*) echo '{{"activated":{{}},{row}}}' >>history ;;
        *'module history'*) cat history ;;
        *'module trial kv -o json') {trial} ;;
        *'module trial kv') echo 'kv.Store/Put traps; backtrace' ;;
    esac"""
    module = ROOT / "k8s/base/kvstore.wasm"
    return run("k8s/kind/swap-module.sh", *options, module, kubectl=kubectl, **programs)


def test_a_swap_prints_the_report_of_a_trial_only_if_this_version_has_findings(run: Run) -> None:
    answer = """echo '{"activation":{"hash":"%s","trial":{"findings":[%s]}}}'"""
    for trial, is_printed in [
        (answer % ("q6urq6urq6ur", "{}"), True),
        (answer % ("q6urq6urq6ur", ""), False),
        (answer % ("AAAAAAAAAAAA", "{}"), False),
        ("echo no trial of kv is known >&2; exit 1", False),
    ]:
        ran = swap(run, trial)
        assert ran.returncode == 5 and "the cluster refuses abababababab" in error(ran)
        assert ("Put traps; backtrace" in ran.stdout) == is_printed, ran
        assert ("--skip-trial" in ran.stdout) == is_printed, ran


def test_a_swap_prints_the_report_of_a_trial_with_warnings_or_new_errors(run: Run) -> None:
    answer = """echo '{"activation":{"hash":"q6urq6urq6ur","trial":{%s}}}'"""
    for trial, is_printed in [
        ('"warnings":[{}]', True),
        ('"methods":[{"new_errors":"12"}]', True),
        ('"methods":[{"new_errors":"0"}],"warnings":[]', False),
    ]:
        ran = swap(run, answer % trial)
        assert ("Put traps; backtrace" in ran.stdout) == is_printed, ran


def test_a_swap_can_skip_the_trial(run: Run) -> None:
    ran = swap(run, "exit 1", "--skip-trial")
    assert (ran.returncode, ran.stderr) == (0, ""), ran


@pytest.mark.parametrize("flag", ["--skip-trial", ""])
def test_the_check_of_a_swap_leaves_the_trial_to_the_leader(run: Run, flag: str) -> None:
    cases = f"""*'module check --help'*) echo '  --against-cluster  {flag}' ;;
        *'module check'*) echo "$*" ;;"""
    ran = swap(run, "exit 1", cases=cases)
    [check] = re.findall(r"balsa module check (.*) /dev/stdin", ran.stdout)
    assert check == f"--against-cluster {flag}".strip(), ran


@pytest.mark.parametrize(("of_check", "of_script"), [(1, 5), (5, 5), (3, 1)])
def test_a_failed_check_changes_nothing_and_only_a_rejection_has_exit_code_5(
    run: Run, of_check: int, of_script: int
) -> None:
    cases = f"""*--against-cluster*) exit {of_check} ;;
        *'patch configmap'*) echo patched ;;"""
    ran = swap(run, "exit 1", cases=cases)
    assert ran.returncode == of_script and "nothing was changed" in error(ran)
    assert "patched" not in ran.stdout


def slow_swap(run: Run, kind: str, *options: str) -> subprocess.CompletedProcess[str]:
    """Swaps on a cluster that is in a stage of this kind for ten polls of one minute each."""
    stage = f'"stage":"%s rows","stage_kind":"STAGE_KIND_{kind}"'
    cases = f"""*'patch configmap'*) echo 0 >polls ;;
        *'module list -o json')
            polls=$(cat polls)
            printf '{{"change":{{"hash":"q6urq6urq6ur",{stage}}}}}\\n' $polls
            [ $polls != 10 ] || echo "{{\\"activated\\":{{}},$row}}" >history
            ;;
        *'module list') printf 'review incomplete\\nunchecked: the invariant\\n' ;;"""
    clock = {
        "date": "cd; echo $(($(cat polls) * 60))",
        "sleep": "cd; echo $(($(cat polls) + 1)) >polls",
    }
    return swap(run, "exit 1", *options, cases=cases, **clock)


@pytest.mark.parametrize("kind", ["REHEARSING", "TRIAL"])
def test_a_swap_waits_for_a_long_review_and_prints_what_is_unchecked(run: Run, kind: str) -> None:
    ran = slow_swap(run, kind)
    assert (ran.returncode, ran.stderr) == (0, ""), ran
    assert "(9 rows)" in ran.stdout and "unchecked: the invariant" in ran.stdout


def test_a_swap_gives_up_outside_of_a_review_or_after_a_given_timeout(run: Run) -> None:
    assert "after 180 s" in error(slow_swap(run, "OTHER"))
    assert "(2 rows) after 100 s" in error(slow_swap(run, "TRIAL", "--timeout", "100"))


def test_a_swap_deploys_an_unchanged_file_that_a_rollback_has_replaced(run: Run) -> None:
    cases = """*'patch configmap'*) echo 'patched (no change)' ;;
        *'balsa status') echo 'module kv: the files have abababababab, but a push or a rollback' ;;
        *'module retry kv') echo "{\\"activated\\":{},$row}" >history ;;"""
    ran = swap(run, "exit 1", "--timeout", "1", cases=cases)
    assert (ran.returncode, ran.stderr) == (0, ""), ran


def test_rollouts_wait_as_long_as_a_server_may_need_to_stop_and_start(run):
    [server] = [each for each in rendered("base") if each["kind"] == "StatefulSet"]
    pod = server["spec"]["template"]["spec"]
    probe = pod["containers"][0]["startupProbe"]
    start_s = probe["periodSeconds"] * probe["failureThreshold"]
    usage = run("k8s/kind/rollout.sh", "--help").stdout
    timeout_s = int(re.search(r"--timeout SECONDS.*default: (\d+)", usage)[1])
    assert timeout_s >= start_s + pod["terminationGracePeriodSeconds"]
