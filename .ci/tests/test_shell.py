"""shellcheck reports nothing about the project's scripts, and does report mistakes."""

import os
import subprocess

import pytest
from checkout import ROOT

SHELLS = (b"#!/bin/sh\n", b"#!/bin/bash\n", b"#!/bin/busybox sh\n")
SINGLE = "kvstore-wasm/sources modules/build modules/recipes node/recipes node/dev/bench/recipes"
SCRIPTS = [ROOT / name for name in SINGLE.split()] + sorted(
    path
    for directory in [".ci", "docker", "k8s", "node/dev/package", "node/tests/installed"]
    for path in (ROOT / directory).rglob("*")
    if path.is_file() and (path.suffix == ".sh" or path.read_bytes().startswith(SHELLS))
)


def run(*arguments, **options):
    return subprocess.run(arguments, capture_output=True, text=True, cwd=ROOT, **options)


@pytest.mark.parametrize("script", SCRIPTS, ids=lambda path: str(path.relative_to(ROOT)))
def test_shellcheck(script):
    # SC2329 reports functions that only `trap` or `eventually` calls.
    options = ["--external-sources", "--source-path=SCRIPTDIR", "--exclude=SC2329"]
    ran = run("shellcheck", *options, script)
    assert (ran.returncode, ran.stdout + ran.stderr) == (0, "")


def test_shellcheck_reports_mistakes():
    assert run("shellcheck", "-", input="#!/bin/sh\nrm $1\n").returncode == 1


def test_scripts_are_executable_if_they_name_a_shell():
    for script in SCRIPTS:
        assert os.access(script, os.X_OK) == script.read_bytes().startswith(b"#!"), script
