"""`.ci/setup` on a host that has no package manager. `.ci/bare` covers a whole run."""

import shutil
import subprocess

import pytest
from checkout import BUSYBOX, ROOT

BASICS = "sh cat cmp cp cut dirname grep id ln mkdir rm sed sort uname"
OPTIONAL = "clang openssl Python Node.js nginx Traefik Chromium etcd Helm nextest"


@pytest.fixture
def setup(tmp_path):
    """Runs it in a new checkout, with only the basic programs."""
    for name in ".ci/setup", ".ci/requirements.txt", "modules/etcd/tests/install", "Cargo.toml":
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "bin").mkdir()
    for name in BASICS.split():
        (tmp_path / "bin" / name).symlink_to(shutil.which(name))

    def setup(parts, **variables):
        command = [tmp_path / ".ci/setup", *parts.split()]
        env = {"PATH": f"{tmp_path}/bin", "HOME": str(tmp_path), **variables}
        ran = subprocess.run(command, env=env, capture_output=True, text=True, check=False)
        return ran.returncode, ran.stderr

    return setup


def test_all_gaps_are_named_at_once(setup):
    status, said = setup("build modules test etcd manifests")
    _, gaps = said.split("please install:")
    assert status == 1
    for name in "a C compiler", "Rust 1.", "Rust's target":
        assert gaps.count(f"needed:   {name}") == 1
    for name in OPTIONAL.split():
        assert gaps.count(f"optional: {name}") == 1


@pytest.mark.skipif(not BUSYBOX.exists(), reason="without BusyBox")
@pytest.mark.parametrize(("version", "expected"), [("1.9.0", 1), ("1.95.0", 0), ("1.100.0", 0)])
def test_busybox_compares_versions_of_rust(setup, tmp_path, version, expected):
    (tmp_path / "Cargo.toml").write_text('rust-version = "1.95"\n')
    for name in BASICS.split():
        (tmp_path / "bin" / name).unlink()
        (tmp_path / "bin" / name).symlink_to(BUSYBOX / name)
    for name in "cc", "cargo", "rustc":
        (tmp_path / "bin" / name).write_text(f"#!/bin/sh\necho {name} {version}\n")
        (tmp_path / "bin" / name).chmod(0o755)
    status, said = setup("build")
    assert (status, "Rust 1.95 or newer" in said) == (expected, bool(expected))


@pytest.mark.parametrize(("ci", "expected"), [("", 0), ("true", 1)])
def test_a_missing_tool_is_an_error_only_in_ci(setup, ci, expected):
    status, said = setup("test etcd manifests check", CI=ci)
    assert (status, "nginx" in said) == (expected, True)
