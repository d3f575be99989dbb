"""`cargo install` and `cargo publish`."""

import json
import shlex

import pytest
from conftest import BUILD_S, TARGET, build_module
from rig import UP_PORTS, Supervisor, free_ports
from shell import ROOT, commands, run, until


def test_the_documented_command_installs_balsa_from_git(clone, tmp_path):
    command = commands("docs/start/install.md")["With cargo"].strip()
    run("git", "clone", ROOT, clone)
    # As in .ci/previous: dependencies are shared with the checkout, and the name of a wrapper keeps
    # Balsa's own crates apart.
    shared = f"CARGO_BUILD_BUILD_DIR={TARGET}", "RUSTC_WORKSPACE_WRAPPER=nohup"
    fast = "CARGO_INCREMENTAL=0", "CARGO_PROFILE_DEV_DEBUG=false"
    install = shlex.split(command.replace("URL", clone.as_uri()))
    options = "--debug", "--root", tmp_path, "--target-dir", tmp_path / "target"
    run("env", *shared, *fast, *install, *options, cwd=tmp_path, timeout=BUILD_S)

    [balsa] = (tmp_path / "bin").iterdir()
    head = run("git", "rev-parse", "HEAD", cwd=clone)
    assert run(balsa, "--version") == f"{run(balsa, '-V')} ({head[:12]})"
    wasm = build_module(balsa, tmp_path)
    with free_ports(UP_PORTS) as port:
        run(balsa, "up", "--check", "--once", "--port", str(port), cwd=tmp_path)
        with Supervisor(tmp_path / "up.log", balsa, "up", cwd=tmp_path):
            until(lambda: run(balsa, "check", "--dir", ".balsa", cwd=tmp_path))
            run(balsa, "module", "push", wasm, cwd=tmp_path)
            reply = run(balsa, "call", "Basket/Add", '{"name": "a", "amount": 2}', cwd=tmp_path)
            assert json.loads(reply) == {"total": "2"}


@pytest.mark.parametrize("crate", ["balsa-sdk", "balsa-build"])
def test_a_crate_for_authors_can_be_published(crate):
    options = "--locked", "--allow-dirty", "--package", crate, "--target-dir", TARGET / "publish"
    run("cargo", "publish", "--dry-run", *options, cwd=ROOT, timeout=BUILD_S)
    assert "LICENSE" in run("cargo", "package", "--list", *options, cwd=ROOT).split()
