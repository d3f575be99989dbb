"""`.ci/docker`, with fake programs."""

import os
import subprocess

import pytest
from checkout import ROOT

# The exit status if the kernel does not allow containers.
FORBIDDEN = 77


@pytest.fixture
def docker(tmp_path):
    """Runs .ci/docker with these programs instead of the machine's."""
    if os.geteuid() != 0:
        pytest.skip("without root, because sudo does not pass PATH on")
    bin = tmp_path / "bin"
    bin.mkdir()

    def run(*arguments, **programs):
        for name, text in programs.items():
            (bin / name).write_text(f"#!/bin/sh\n{text}\n")
            (bin / name).chmod(0o755)
        ran = subprocess.run(
            [ROOT / ".ci/docker", *arguments],
            capture_output=True,
            text=True,
            stdin=subprocess.DEVNULL,
            timeout=120,
            env={**os.environ, "PATH": f"{bin}:{os.environ['PATH']}"},
        )
        if ran.returncode == FORBIDDEN:
            pytest.skip(ran.stderr)
        return ran

    return run


def test_an_engine_has_its_own_configuration_which_down_deletes(docker, tmp_path):
    directory = tmp_path / "engine"
    dockerd = f"""
        echo "$@" >{directory}/arguments
        while [ "$1" != --config-file ]; do shift; done
        cat "$2" >{directory}/configuration
        exec sleep 600"""
    # `docker version` succeeds once dockerd has read its configuration.
    ran = docker("up", directory, dockerd=dockerd, docker=f"[ -s {directory}/configuration ]")
    assert (ran.returncode, ran.stdout) == (0, f"{directory}/docker.sock\n"), ran.stderr
    assert f"--config-file {directory}/daemon.json " in (directory / "arguments").read_text()
    assert (directory / "configuration").read_text() == "{}\n"
    assert docker("down", directory).returncode == 0
    assert not directory.exists()


def test_an_interrupted_down_can_be_repeated(docker, tmp_path):
    directory = tmp_path / "engine"
    for name in ["data", "exec"]:
        (directory / name).mkdir(parents=True)
    (directory / "holder").write_text("1\n")
    # Deletes only the file `holder` of the directory, and kills the script.
    rm = f"""
        for last; do :; done
        if [ "$last" = {directory} ]; then
            /bin/rm -f {directory}/holder
            kill -KILL $PPID
            exit 1
        fi
        exec /bin/rm "$@" """
    assert docker("down", directory, rm=rm).returncode != 0
    ran = docker("down", directory, rm='exec /bin/rm "$@"')
    assert ran.returncode == 0, ran.stderr
    assert not directory.exists()


def test_down_does_not_delete_other_directories(docker, tmp_path):
    directory = tmp_path / "other"
    directory.mkdir()
    (directory / "file").write_text("text")
    ran = docker("down", directory)
    assert ran.returncode == 1 and "is not the directory of an engine" in ran.stderr
    assert (directory / "file").read_text() == "text"
