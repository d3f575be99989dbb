"""Takes the tour with the tarball and Node.js, and without Rust."""

import os
import shutil
import sys

import pytest
from conftest import BUILD_S, TARGET
from rig import UP_PORTS, Supervisor, free_ports
from shell import ROOT, commands, run

PROGRAMS = ["awk", "bash", "cat", "curl", "diff", "mktemp", "mv", "node", "npm", "rm", "sed", "sh"]


def test_the_tour_needs_only_the_tarball_and_node(packages, tmp_path):
    shutil.copytree(packages, tmp_path, dirs_exist_ok=True)
    run("sh", "-ec", commands("docs/start/install.md")["From a release"], cwd=tmp_path)
    for name in PROGRAMS:
        found = shutil.which(name) or shutil.which(name, path=TARGET / "venv/bin")
        (tmp_path / "balsa/bin" / name).symlink_to(found or pytest.skip(f"without {name}"))
    tour = tmp_path / "balsa/share/doc/balsa/docs/start/tour.md"
    home = tmp_path / "home"
    home.mkdir()
    variables = {"PATH": str(tmp_path / "balsa/bin"), "XDG_CACHE_HOME": str(home / ".cache")}
    user = {"cwd": home, "env": os.environ | variables}
    run("sh", "-c", "cargo", status=127, **user)

    with (
        free_ports(UP_PORTS) as port,
        Supervisor(tmp_path / "up.log", "balsa", "up", f"--port={port}", **user) as cluster,
    ):
        tour.write_text(tour.read_text().replace(":6000/", f":{port}/"))
        cluster.until((home / ".balsa/endpoints").exists, "the cluster is ready")
        page = sys.executable, ROOT / ".ci/page", tour, "--without=Write it in Rust"
        assert "seats.v1.Seats/Book" in run(*page, timeout=BUILD_S, **user)
