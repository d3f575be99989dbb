"""The integration tests of aetcd, a client for Python."""

import os
import subprocess
import sys
from xml.etree import ElementTree

import left_out
import pytest
from stores import environment, tool
from timeouts import has_pytest_only_timed_out


@pytest.mark.long
def test_the_suite_of_aetcd_passes(store, tmp_path):
    path = f"{tool('etcd', 'bin')}:{os.environ['PATH']}"
    env = environment(PATH=path, TEST_ETCD_HTTP_URL=store.url())
    report = tmp_path / "report.xml"
    command = [sys.executable, "-B", "-m", "pytest", "-q", "--tb=short", f"--junitxml={report}"]
    command += [
        "-o",
        "addopts=",
        "-o",
        f"cache_dir={tmp_path}",
        "--last-failed",
        "tests/integration",
    ]
    command += [f"--deselect=tests/integration/{name}" for name in left_out.of_suite("aetcd")]
    passed = set()
    for _ in range(3):
        ran = subprocess.run(command, cwd=tool("aetcd", ""), env=env, timeout=900)
        results = ElementTree.parse(report)
        cases = results.iter("testcase")
        passed |= {(case.get("classname"), case.get("name")) for case in cases if len(case) == 0}
        if not has_pytest_only_timed_out(results):
            break
        store.empty()
    assert (ran.returncode, len(passed)) == (0, 59)
