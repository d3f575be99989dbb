"""A PostgreSQL server and a cluster for each test, and their programs on the PATH."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest
from rig import UP_PORTS, Supervisor, free_ports

sys.path.append(str(Path(__file__).parents[1] / "installed"))
from shell import PATIENCE_S, ROOT, commands, run, until

PAGE = "docs/operating/import.md"
FOLLOW = commands(PAGE)["A copy in PostgreSQL"]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
BALSA = Path(os.environ.get("BALSA_BINARY") or TARGET / "debug/balsa").absolute()


def sh(script, **options):
    return run("bash", "-eo", "pipefail", "-c", script, **options)


def section(heading):
    run(sys.executable, ROOT / ".ci/page", ROOT / PAGE, heading, timeout=4 * PATIENCE_S)


def query(database, sql):
    return run("psql", "-XAtq", database, "-c", sql)


@contextlib.contextmanager
def background(script, log):
    """Kills all its processes at the end."""
    with Path(log).open("w") as file:
        command = "bash", "-o", "pipefail", "-c", script
        process = subprocess.Popen(command, stdout=file, stderr=file, start_new_session=True)
    try:
        yield process
    finally:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        print(Path(log).read_text()[-2000:])


@pytest.fixture(autouse=True)
def postgres(monkeypatch):
    # It refuses to run as root, and nobody else may be able to read the checkout.
    user = "nobody" if os.getuid() == 0 else None
    with tempfile.TemporaryDirectory() as home:
        shutil.copytree(ROOT / "target/postgres/usr", f"{home}/usr", symlinks=True)
        if user:
            shutil.chown(home, user)
        programs = f"{home}/usr/lib/postgresql/15/bin"
        Path(programs, "balsa").symlink_to(BALSA)
        Path(programs, "duckdb").symlink_to(ROOT / "target/tools/duckdb/bin/duckdb")
        for name in [name for name in os.environ if name.startswith(("PG", "BALSA_"))]:
            monkeypatch.delenv(name)
        monkeypatch.setenv("PATH", f"{programs}:{os.environ['PATH']}:{ROOT}/target/venv/bin")
        monkeypatch.setenv("PGHOST", home)
        monkeypatch.setenv("PGUSER", "test")
        monkeypatch.setenv("PSQLRC", os.devnull)
        monkeypatch.setenv("BALSA_TEST_COMPILED", str(TARGET / "tmp/compiled"))
        sh("initdb data -N -U test -A trust -E UTF8 --locale=C", user=user, cwd=home)
        command = "postgres", "-D", "data", "-F", "-h", "", "-k", home
        with subprocess.Popen(command, user=user, cwd=home, stderr=subprocess.DEVNULL) as server:
            try:
                until(lambda: run("pg_isready"))
                yield
            finally:
                server.send_signal(signal.SIGQUIT)


@pytest.fixture(autouse=True)
def cluster(postgres, tmp_path, tmp_path_factory, monkeypatch):
    monkeypatch.chdir(tmp_path)
    log = tmp_path_factory.mktemp("up") / "log"
    with free_ports(UP_PORTS) as port, Supervisor(log, "balsa", "up", f"--port={port}") as nodes:
        nodes.until(Path(".balsa/endpoints").exists, "the cluster is ready")
        until(lambda: sh("balsa put ready yes"))
        yield
    print(nodes.output())
