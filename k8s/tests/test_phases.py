"""`.ci/run` and the phases of `make test`, with fake programs."""

import os
import re
import shutil
import subprocess

from conftest import ROOT

# Stands for every program. It fails in one phase of each kind.
FAKE = r"""#!/bin/sh
case "$0 $*" in
    *cargo*--lib*)
        printf '%s\n' 'test a::b ... FAILED' 'test a::quiet ... FAILED' '---- a::b stdout ----' \
            "thread 'a::b' (7) panicked at a.rs:1:2:" 'the reason' 'failures:' 'test result: FAILED'
        exit 101 ;;
    *cargo*--doc*) yes 'test result: ok' | head -n 30 ;;
    *python*modules/etcd*) echo 'FAILED test_c.py::test_d - assert 0'; exit 1 ;;
    'k8s/test/run ') echo '    12 s  ERROR: a value is lost'; exit 1 ;;
esac
"""
PROGRAMS = """bin/cargo .ci/setup .ci/features .ci/previous .ci/version k8s/test/run
    target/debug/balsa
    target/venv/bin/python target/tools/cargo-deny/bin/cargo-deny target/previous/path"""


def test_failures_hide_no_phase_and_the_last_lines_have_times_and_reasons(tmp_path):
    files = dict.fromkeys(PROGRAMS.split(), FAKE) | {"modules/counter-c/Makefile": "all:"}
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
        (tmp_path / name).chmod(0o755)
    for name in "Makefile", ".ci/run":
        shutil.copy(ROOT / name, tmp_path / name)
    env = {"PATH": f"{tmp_path}/bin:{os.defpath}"}
    ran = subprocess.run(tmp_path / ".ci/run", env=env, capture_output=True, text=True, check=False)
    assert ran.returncode != 0
    end = " ".join(" ".join(ran.stdout.splitlines()[-20:]).split())
    results = dict(re.findall(r"([a-z-]+) (FAILED )?\d+ s", end))
    assert {"check", "test-manifests", "test-clusters", "test-alone", "test-seeds"} < set(results)
    failed = {name for name, result in results.items() if result}
    assert failed == {"test-etcd-built", "test-units", "test-beside", "test"}
    for reason in "a::b at a.rs:1:2: the reason", "a::quiet", "test_d - assert 0", "value is lost":
        assert reason in end
