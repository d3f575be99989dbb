"""`cargo install` and `cargo publish`."""

import json
import random
import shlex
import socket
import subprocess

import pytest
from conftest import BUILD_S, TARGET, build_module
from shell import PATIENCE_S, ROOT, commands, run, until


def free_port():
    """The first port for `balsa up`, below those of outgoing connections."""
    for port in random.sample(range(20_000, 30_000), 100):
        try:
            for offset in 0, 1, 80, 100, 101, 180, 200, 201, 280:
                socket.create_server(("127.0.0.1", port + offset)).close()
            return str(port)
        except OSError:
            continue
    pytest.fail("no ports are free")


def test_the_documented_command_installs_balsa_from_git(clone, tmp_path):
    command = commands("docs/start/install.md")["With cargo"].strip()
    run("git", "clone", ROOT, clone)
    # As in .ci/previous: dependencies are shared with the checkout, and the name of a wrapper keeps
    # Balsa's own crates apart.
    shared = f"CARGO_BUILD_BUILD_DIR={TARGET}", "RUSTC_WORKSPACE_WRAPPER=nohup"
    fast = "CARGO_INCREMENTAL=0", "CARGO_PROFILE_DEV_DEBUG=false"
    install = shlex.split(command.replace("URL", clone.as_uri()))
    options = "--debug", "--root", tmp_path, "--target-dir", tmp_path / "target"
    options += ("--message-format=json",)
    built = run("env", *shared, *fast, *install, *options, cwd=tmp_path, timeout=BUILD_S)
    assert "node/consensus/base2histogram" in built, "the workspace's [patch] applies"

    [balsa] = (tmp_path / "bin").iterdir()
    head = run("git", "rev-parse", "HEAD", cwd=clone)
    assert run(balsa, "--version") == f"{run(balsa, '-V')} ({head[:12]})"
    wasm = build_module(balsa, tmp_path)
    run(balsa, "up", "--check", "--once", "--port", free_port(), cwd=tmp_path)
    cluster = subprocess.Popen([balsa, "up"], cwd=tmp_path)
    try:
        until(lambda: run(balsa, "check", "--dir", ".balsa", cwd=tmp_path))
        run(balsa, "module", "push", wasm, cwd=tmp_path)
        reply = run(balsa, "call", "Basket/Add", '{"name": "a", "amount": 2}', cwd=tmp_path)
        assert json.loads(reply) == {"total": "2"}
    finally:
        cluster.terminate()
        cluster.wait(PATIENCE_S)


@pytest.mark.parametrize("crate", ["balsa-sdk", "balsa-build"])
def test_a_crate_for_authors_can_be_published(crate):
    options = "--locked", "--allow-dirty", "--package", crate, "--target-dir", TARGET / "publish"
    run("cargo", "publish", "--dry-run", *options, cwd=ROOT, timeout=BUILD_S)
    assert "LICENSE" in run("cargo", "package", "--list", *options, cwd=ROOT).split()
