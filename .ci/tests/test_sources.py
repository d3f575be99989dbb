"""`make check` reports a committed module whose code has changed, and no other change."""

import shutil
import subprocess

import pytest
from checkout import ROOT

FOLDERS = ".ci", "kvstore-wasm", "sdk/src", "sdk/build", "sdk/typescript/runtime"
BOTH = {"shipped-module", "typescript-runtime"}


@pytest.mark.parametrize(
    ("file", "old", "new", "stale"),
    [
        ("sdk/src/testing/tests.rs", "#[test]", "#[test] // A comment.", set()),
        ("sdk/src/key.rs", "#[test]", "#[test] // A comment.", set()),
        ("sdk/src/lib.rs", "//! ```", "//! ```\n//! // A comment.", set()),
        ("kvstore-wasm/src/tests.rs", "#[test]", "#[test] #[ignore]", set()),
        ("sdk/src/map.rs", "mod tests;", "mod tests;\nmod more;", BOTH),
        ("sdk/src/key.rs", "\n}\n", "\n}\nfn more() {}\n", BOTH),
        ("kvstore-wasm/proto/kvstore.proto", "rpc Get", "rpc Read", {"shipped-module"}),
        ("Cargo.toml", '\nversion = "', '\nversion = "1', {"shipped-module"}),
        ("sdk/typescript/runtime/quickjs.patch", "\n+", "\n+;", {"typescript-runtime"}),
    ],
)
def test_only_code_makes_a_module_stale(tmp_path, file, old, new, stale):
    built = shutil.ignore_patterns("target")
    for name in FOLDERS:
        shutil.copytree(ROOT / name, tmp_path / name, ignore=built)
    for name in "Makefile", "Cargo.toml", "sdk/Cargo.toml":
        shutil.copy(ROOT / name, tmp_path / name)
    before, found, after = (tmp_path / file).read_text().rpartition(old)
    assert found
    (tmp_path / file).write_text(before + new + after)
    ran = subprocess.run(["make", "check-built"], cwd=tmp_path, capture_output=True, text=True)
    assert {target for target in BOTH if f"make {target}" in ran.stdout} == stale
    assert bool(ran.returncode) == bool(stale)
