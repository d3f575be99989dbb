"""`make audit`, with a database of the test's own."""

import shutil
import subprocess

import pytest
from checkout import ROOT

pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="without git")

ADVISORY = """```toml
[advisory]
id = "RUSTSEC-2020-9999"
package = "wasmtime"
date = "2020-01-01"

[versions]
patched = [">= {}.0.0"]
```

# Only a test

No such fault exists.
"""


def audit(database):
    command = ["make", "-C", ROOT, "audit", f"ADVISORIES={database}"]
    ran = subprocess.run(command, capture_output=True, text=True)
    return ran.returncode == 0, ran.stdout + ran.stderr


def test_a_missing_or_empty_database_is_an_error(tmp_path):
    subprocess.run(["git", "init", tmp_path], check=True)
    for database, why in [(tmp_path / "none", "cannot be reached"), (tmp_path, "no advisories")]:
        passed, output = audit(database)
        assert not passed and "NOTHING WAS CHECKED" in output and why in output


@pytest.mark.parametrize(("patched", "said"), [(1, "no known"), (9999, "RUSTSEC-2020-9999")])
def test_only_a_vulnerable_version_fails(tmp_path, patched, said):
    if not shutil.which("cargo-audit") and not shutil.which("micromamba"):
        pytest.skip("without cargo-audit")
    (tmp_path / "crates/wasmtime").mkdir(parents=True)
    (tmp_path / "crates/wasmtime/RUSTSEC-2020-9999.md").write_text(ADVISORY.format(patched))
    git = ["git", "-C", tmp_path, "-c", "user.name=test", "-c", "user.email=test@localhost"]
    for command in ["init", "add .", "commit --no-gpg-sign --message Add"]:
        subprocess.run([*git, *command.split()], check=True)
    passed, output = audit(tmp_path)
    assert passed == (patched == 1) and said in output, output
