"""Patroni keeps PostgreSQL available, and uses the JSON gateway for that."""

import contextlib
import json
import os
import pwd
import re
import shutil
import signal
import tempfile
from pathlib import Path

import pytest
from rig import free_ports, probe, until
from stores import ROOT, Balsa, Program, environment, run, tool, user

pytestmark = pytest.mark.long


@pytest.fixture
def home():
    """A directory with PostgreSQL. It refuses to run as root, and others may be unable to read the
    checkout."""
    with tempfile.TemporaryDirectory(ignore_cleanup_errors=True) as directory:
        shutil.copytree(ROOT / "target/postgres/usr", f"{directory}/usr", symlinks=True)
        shutil.copytree(tool("patroni", "packages"), f"{directory}/packages")
        if owner := unprivileged():
            shutil.chown(directory, **owner)
        yield Path(directory)


def unprivileged():
    nobody = pwd.getpwnam("nobody")
    return {"user": nobody.pw_uid, "group": nobody.pw_gid} if os.geteuid() == 0 else {}


class Patroni(Program):
    def __init__(self, home, log, port, store, **login):
        name = log.name
        self.port, self.data, self.programs = port, home / name, home / "usr/lib/postgresql/15/bin"
        rest, sql = f"127.0.0.1:{port}", f"127.0.0.1:{port + 1}"
        settings = {
            "scope": "shop",
            "name": name,
            "etcd3": {"hosts": [store.address(node) for node in store.nodes]} | login,
            "restapi": {"listen": rest, "connect_address": rest},
            "watchdog": {"mode": "off"},
            "bootstrap": {
                "dcs": {"ttl": 25, "loop_wait": 2, "retry_timeout": 10},
                "initdb": ["no-sync"],
            },
            "postgresql": {
                "listen": sql,
                "connect_address": sql,
                "data_dir": str(self.data),
                "bin_dir": str(self.programs),
                "parameters": {"unix_socket_directories": "", "jit": "off"},
                "pg_hba": [
                    f"host {what} all 127.0.0.1/32 trust" for what in ("all", "replication")
                ],
                "authentication": {
                    role: {"username": role} for role in ("superuser", "replication")
                },
            },
        }
        env = environment(HOME=home, PATH="/usr/bin:/bin", PYTHONPATH=home / "packages")
        env["PATRONI_CONFIGURATION"] = json.dumps(settings)
        super().__init__(log, "python3", "-m", "patroni", env=env, cwd=home, **unprivileged())

    def becomes(self, role):
        self.until(lambda: probe(self.port, f"/{role}"), f"Patroni is the {role}")

    def sql(self, statement):
        url = f"postgresql://superuser@127.0.0.1:{self.port + 1}/postgres"
        return run(self.programs / "psql", "-XAt", "-c", statement, url).split()

    def kill(self):
        """Ends its PostgreSQL too, which then deletes the file."""
        super().kill()
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            file = self.data / "postmaster.pid"
            os.kill(abs(int(file.read_text().split()[0])), signal.SIGQUIT)
            until(lambda: not file.exists(), "PostgreSQL has ended")


def test_patroni_logs_in_and_does_so_again_when_its_token_ends(start, home, tmp_path):
    manual = (ROOT / "docs/operating/etcd.md").read_text().split("### Add a user\n")[1]
    rules = re.search("```toml(.*?)```", manual, re.DOTALL)[1]
    rights = re.search("`(config.rights.*?)`", manual)[1]
    store, old, new = start(Balsa), user("ann", "secret"), user("ann", "secret")
    store.edit(lambda text: text + rights + rules + old)
    until(lambda: not store.status(), "the cluster is closed")
    until(lambda: "app readwrite" in store.operate("status", "-o", "json"), "the rights hold")
    login = {"username": "ann", "password": "secret"}
    with free_ports() as port, Patroni(home, tmp_path / "only", port, store, **login) as only:
        only.becomes("primary")
        assert " ERROR: " not in only.output()
        known = len(only.output())
        store.edit(lambda text: text.replace(old, new))
        again = re.compile("Trying to authenticate(.*the leader with the lock){2}", re.DOTALL)
        only.until(lambda: again.search(only.output(), known), "it goes on with a new token")
        assert "demot" not in only.output().lower()


def test_a_replica_takes_over_when_the_primary_dies(start_store, home, tmp_path):
    store = start_store(size=3)
    with free_ports() as port, Patroni(home, tmp_path / "first", port, store) as first:
        first.becomes("primary")
        first.sql("create table orders as select 1 as id")
        with Patroni(home, tmp_path / "second", port + 2, store) as second:
            second.becomes("replica")
            assert " ERROR: " not in first.output() + second.output()

            # Losing the store's leader causes no failover, for longer than the lease lasts.
            store.kill(store.leader())
            renewed = "the leader with the lock"
            enough = first.output().count(renewed) + 15
            first.until(lambda: first.output().count(renewed) >= enough, "it renews its lease")
            assert "demot" not in first.output().lower()
            assert second.sql("select pg_is_in_recovery()") == ["t"]

            first.kill()
            second.becomes("primary")
            until(lambda: second.sql("select pg_is_in_recovery()") == ["f"], "it takes writes")
            second.sql("insert into orders values (2)")
            assert second.sql("select id from orders order by id") == ["1", "2"]
            holder = store.ctl("get", "/service/shop/leader", node=store.leader())
            assert holder.split()[1] == "second"
