"""`.ci/cache` keeps the compiled dependencies for the next fresh clone."""

import os
import shutil
import subprocess

import pytest
from checkout import ROOT

LOCK = """[[package]]
name = "tokio"
source = "registry+crates"

[[package]]
name = "redb"
source = "registry+crates"

[[package]]
name = "balsa"
"""
HASHES = {"tokio": "01", "redb": "02", "balsa": "03"}


@pytest.fixture
def clone(tmp_path):
    files = {
        "Cargo.lock": LOCK,
        "Cargo.toml": "",
        ".ci/optimized.toml": "",
        "sdk/typescript/runtime/Cargo.lock": "",
        "bin/rustc": "#!/bin/sh\n",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    (tmp_path / "bin/rustc").chmod(0o755)
    shutil.copy(ROOT / ".ci/cache", tmp_path / ".ci/cache")
    return tmp_path


def cache(clone, verb):
    env = {"PATH": f"{clone}/bin:{os.defpath}", "BALSA_CACHE": str(clone / "cache")}
    subprocess.run([clone / ".ci/cache", verb], env=env, check=True)


def build_and_save(clone, *packages):
    for package in packages:
        unit = f"{package}-{HASHES[package]}"
        (clone / "target/debug/.fingerprint" / unit).mkdir(parents=True)
        (clone / "target/debug/deps").mkdir(exist_ok=True)
        (clone / f"target/debug/deps/lib{unit}.rlib").touch()
    cache(clone, "save")


def restored(clone):
    shutil.rmtree(clone / "target")
    cache(clone, "restore")
    return {path.name for path in clone.glob("target/debug/deps/*")}


def test_a_second_save_adds_dependencies_but_no_crate_of_balsa(clone):
    build_and_save(clone, "tokio")
    build_and_save(clone, "redb", "balsa")
    assert restored(clone) == {"libtokio-01.rlib", "libredb-02.rlib"}


def test_a_changed_lock_file_begins_a_new_cache(clone):
    build_and_save(clone, "tokio")
    shutil.rmtree(clone / "target")
    (clone / "Cargo.lock").write_text(LOCK + "\n")
    build_and_save(clone, "redb")
    assert restored(clone) == {"libredb-02.rlib"}


def test_a_save_that_was_interrupted_is_not_restored(clone):
    build_and_save(clone, "tokio")
    (clone / "bin/cp").write_text("#!/bin/sh\nexit 1\n")
    (clone / "bin/cp").chmod(0o755)
    with pytest.raises(subprocess.CalledProcessError):
        build_and_save(clone, "redb")

    (clone / "bin/cp").unlink()
    assert restored(clone) == set()
