"""docker/check-then-stay, with a fake `balsa`."""

import os
import signal
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_S = 30


@pytest.fixture
def start(tmp_path):
    """Runs the script with a `balsa` that ends with these exit codes, one after the other."""
    processes = []

    def program(name, text):
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)

    def start(*codes, **variables):
        script = (ROOT / "docker/check-then-stay").read_text()
        assert "\nchecked=/tmp/checked\n" in script
        program("script", script.replace("/tmp/checked", str(tmp_path / "checked")))
        (tmp_path / "codes").write_text("".join(f"{code}\n" for code in codes))
        program(
            "balsa",
            f'#!/bin/sh\ncd {tmp_path}\necho balsa "$@"\n'
            'read -r code <codes\nsed -i 1d codes\nexit "$code"\n',
        )
        # Only the long sleep at the end takes time.
        program("sleep", '#!/bin/sh\n[ "$1" -lt 10 ] || exec /bin/sleep 600\n')
        process = subprocess.Popen(
            ["sh", tmp_path / "script", "--values", "8"],
            env={"PATH": f"{tmp_path}:{os.environ['PATH']}", "BALSA_ENDPOINTS": "balsa:6000"}
            | variables,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        processes.append(process)
        return process

    yield start
    for process in processes:
        try:
            os.killpg(process.pid, signal.SIGKILL)
        except ProcessLookupError:
            pass


def test_it_repeats_the_check_until_it_passes_and_then_waits_for_sigterm(start, tmp_path):
    process = start(3, 4, 0)
    lines = [process.stdout.readline() for _ in range(7)]
    assert lines[0] == "==> balsa check through balsa:6000\n"
    assert lines.count("balsa check --values 8\n") == 3
    assert lines.count("==> trying again\n") == 2
    assert lines[-1].startswith("==> the check has passed")
    assert (tmp_path / "checked").exists()
    assert process.poll() is None
    process.terminate()
    assert process.wait(TIMEOUT_S) == 0


def test_it_exits_if_the_check_finds_an_error(start, tmp_path):
    process = start(1)
    out, _ = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 1
    assert out.endswith("==> the check failed with exit code 1\n")
    assert not (tmp_path / "checked").exists()


@pytest.mark.parametrize("has_ca", [False, True])
def test_a_denied_check_is_expected_only_without_the_ca(start, tmp_path, has_ca):
    if has_ca:
        (tmp_path / "ca.crt").touch()
    process = start(3, 5, BALSA_CREDENTIALS=str(tmp_path))
    out, _ = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 5
    assert ("this container restarts" in out) != has_ca
    assert not (tmp_path / "checked").exists()
