"""Upgrades and rollbacks of the module and of its nodes."""

import functools
import os
import re
import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pytest
from client import Client
from rig import PATIENCE, probe, until
from stores import BALSA, MODULE, ROOT, Balsa, environment, run
from test_large import assert_deletions, count_of, events_of
from test_limits import ALL, fill
from test_streams import frozen

pytestmark = pytest.mark.skipif("config.getoption('baseline')")

FIRST = "c2421df8"
ROLLBACK = "module", "rollback", "etcd"
RIGHTS = "root readwrite *"


def old_binary():
    return os.environ.get("BALSA_PREVIOUS_BINARY") or pytest.skip("without the release's binary")


@functools.cache
def old_module():
    """The first one that was released, built from the history."""
    tar = subprocess.run(["git", "-C", ROOT, "archive", FIRST], check=False, capture_output=True)
    if tar.returncode:
        pytest.skip("without the history")
    sources = ROOT / "target/etcd" / FIRST
    sources.mkdir(parents=True, exist_ok=True)
    subprocess.run(["tar", "-xC", sources], input=tar.stdout, check=True)
    build = "cargo build --locked --profile wasm --target wasm32-wasip1 --target-dir built -p etcd"
    subprocess.run(build.split(), cwd=sources, check=True)
    return sources / "built/wasm32-wasip1/wasm/etcd.wasm"


class Versioned(Balsa):
    def __init__(self, directory, module, binary=BALSA, **options):
        self.module = "etcd", module
        super().__init__(directory, **options)
        self.binaries = dict.fromkeys(self.nodes, binary)

    def command(self, node):
        return self.binaries[node], *super().command(node)[1:]

    def upgrade_nodes(self):
        self.kill()
        self.binaries = dict.fromkeys(self.nodes, BALSA)
        self.start()

    def upgrade_file(self):
        self.edit(lambda toml: toml.replace(str(self.module[1]), str(MODULE)))

    def try_rollback(self, *flags):
        return self.attempt(*ROLLBACK, *flags)

    def attempt(self, *arguments):
        """Its output, also if it is refused."""
        command = BALSA, "--socket", self.directory / "0/balsa.sock", "--timeout=5m", *arguments
        options = {"env": environment(), "timeout": PATIENCE, "capture_output": True, "text": True}
        ran = subprocess.run(command, check=False, **options)
        return ran.stdout + ran.stderr

    def is_new(self):
        return bool(probe(self.port(), "/livez/serializable_read"))

    def is_open(self):
        return bool(probe(self.port(), "/v3/kv/range", {"key": "AA=="}))


def expect_rights_to_stay(store, reason):
    store.operate("module", "push", MODULE)
    store.edit(lambda toml: f'{toml}config.rights = "{RIGHTS}"')
    until(lambda: not store.is_open(), "the rights hold")
    assert reason in store.try_rollback()
    assert not store.is_open()
    store.edit(lambda toml: toml.replace(RIGHTS, "off"))
    until(store.is_open, "the rights have ended")
    store.operate(*ROLLBACK)


@pytest.mark.long
def test_no_rollback_to_earlier_settings_ends_the_rights(start, tmp_path):
    other = tmp_path / "etcd.wasm"
    # An empty custom section gives it another hash.
    other.write_bytes(MODULE.read_bytes() + b"\0\2\1x")
    expect_rights_to_stay(start(Versioned, module=other), 'set config.rights = "off"')


@pytest.mark.long
def test_no_rollback_to_the_previous_module_ends_the_rights(start):
    expect_rights_to_stay(start(Versioned, module=old_module()), "lost:state/State.has_rights")


@pytest.mark.long
def test_a_rollback_waits_only_for_a_large_delete(start):
    store = start(Versioned, module=old_module())
    store.operate("module", "push", MODULE)
    with Client(store) as client:

        def is_refused():
            fill(client, 12_000, 16)
            revision = client.DeleteRange(**ALL).header.revision
            output = store.try_rollback("--check")
            assert_deletions(events_of(client, revision), 12_000, revision)
            return "lost:state/State.removals" in output

        until(is_refused, "a check comes before the end of a delete")
        for is_new, command in (False, ROLLBACK), (True, ("module", "push", MODULE)):
            store.operate(*command)
            assert (store.is_new(), count_of(client)) == (is_new, 0)
            stream = client.watch(**ALL)
            assert client.Put(key=b"a").header.revision == stream.read().events[0].kv.mod_revision
            client.DeleteRange(key=b"a")


@pytest.mark.long
def test_no_keys_return_if_a_large_delete_begins_during_a_rollback(start):
    store = start(Versioned, module=old_module(), size=3)
    store.operate("module", "push", MODULE)
    leader = store.leader()
    with Client(store, leader) as client, ThreadPoolExecutor() as threads:
        fill(client, 100_000, 16)
        # The leader's last look at the rows is to come while the delete is logged, but not applied.
        with frozen(store, 2 if leader == 1 else 1):
            rollback = threads.submit(store.try_rollback)
            until(lambda: "waiting for" in store.operate("module", "list"), "the rollback waits")
            index = store.status(leader)["raftIndex"]
            delete = threads.submit(client.DeleteRange, **ALL)
            until(lambda: store.status(leader)["raftIndex"] != index, "the delete is logged")
        output = rollback.result()
        assert (delete.result().deleted, count_of(client)) == (100_000, 0), output


@pytest.mark.long
def test_a_store_with_the_small_jump_refuses_the_module_with_the_large_one(start):
    store = start(Versioned, module=MODULE)
    push, reason = ["module", "push", old_module()], "undeclared:small_restore_jump"
    while (ids := set(re.findall(r"\[(\w+:\S+)]", output := store.attempt(*push)))) != {reason}:
        assert ids, output
        push += [f"--allow={each}" for each in ids - {reason}]
    assert store.is_new()


@pytest.mark.long
def test_a_store_keeps_its_clock_for_restores_over_a_rollback(start, tmp_path):
    old, store, last = old_module(), start(Balsa), 2
    store.operate("backup", tmp_path / "before")
    store.operate("module", "push", old, "--allow-breaking")
    store.ctl("put", "a", "1")
    store.operate(*ROLLBACK)
    store.operate("backup", tmp_path / "after")
    for name in "after", "before":
        store.kill()
        shutil.rmtree(store.directory / "0")
        config = store.directory / "balsa.toml"
        run(BALSA, "restore", tmp_path / name, "--config", config, "--name=balsa-0")
        store.start()
        revision = int(store.status()["header"]["revision"])
        assert last < revision < 10**14
        last = revision


@pytest.mark.long
def test_the_data_outlasts_an_upgrade_of_stopped_nodes_whose_file_has_changed(start):
    store = start(Versioned, module=old_module(), binary=old_binary(), size=3)
    with Client(store) as client:
        fill(client, 300, 1000, lease=client.LeaseGrant(ID=1, TTL=3600).ID)
        kept, events = client.Range(**ALL).kvs, events_of(client, 2)
    store.upgrade_file()
    until(lambda: "Authenticate" in store.operate("module", "history", "etcd"), "it is refused")
    store.upgrade_nodes()
    until(store.is_new, "the new module serves")
    with Client(store) as client:
        assert (client.Range(**ALL).kvs, events_of(client, 2)[:128]) == (kept, events[:128])
        client.LeaseRevoke(ID=1)
        assert count_of(client) == 0
