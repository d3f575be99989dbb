"""What etcd's clients see of Balsa's restores, quotas and settings."""

import shutil

import grpc
import pytest
from client import Client
from rig import probe, until
from stores import BALSA, MODULE, Balsa, run

pytestmark = [pytest.mark.long, pytest.mark.skipif("config.getoption('baseline')")]


def test_after_a_restore_watchers_list_again_and_no_revision_repeats(start, tmp_path):
    store, backup = start(Balsa), tmp_path / "backup"
    with Client(store) as client:
        client.Put(key=b"a", value=b"kept", lease=client.LeaseGrant(TTL=3600).ID)
        kept = client.Range(key=b"a").kvs
        store.operate("backup", backup)
        lost = client.Put(key=b"a", value=b"lost").header.revision
    for _ in range(2):
        store.kill()
        shutil.rmtree(store.directory / "0")
        run(BALSA, "restore", backup, "--config", store.directory / "balsa.toml", "--name=balsa-0")
        store.start()
        with Client(store) as client:
            listed = client.Range(key=b"a")
            revision = listed.header.revision
            assert listed.kvs == kept and lost < revision < 10**14
            resumed = client.watch(key=b"a", start_revision=lost + 1).read()
            assert resumed.canceled and resumed.compact_revision == revision
            with pytest.raises(grpc.RpcError, match="has been compacted"):
                client.Range(key=b"a", revision=lost)
            stream = client.watch(key=b"a", start_revision=revision + 1, prev_kv=True)
            lost = client.Put(key=b"a", value=b"lost").header.revision
            assert (lost, stream.read().events[0].prev_kv) == (revision + 1, kept[0])
    store.kill()
    store.start()
    assert int(store.status()["header"]["revision"]) == lost


def test_deletes_at_the_quota_keep_the_history(start):
    store = start(Balsa, toml='max_bytes = "2 MiB"')
    with Client(store) as client:
        for size in [100_000, 1000, 0]:
            with pytest.raises(grpc.RpcError, match="database space exceeded"):
                for number in range(200):
                    client.Put(key=b"%d/%d" % (size, number), value=bytes(size))
        revision = client.DeleteRange(key=b"0", range_end=b"9").header.revision
        assert client.Range(key=b"100000/0", revision=2).count == 1
        client.Compact(revision=revision)
        until(lambda: probe(store.port(), "/v3/kv/put", {"key": "AA=="}), "there is room")


def test_a_check_finds_wrong_settings(tmp_path):
    def check(setting, is_right):
        file = tmp_path / "balsa.toml"
        file.write_text(f'[[module]]\nname = "etcd"\npath = "{MODULE}"\nconfig.{setting}')
        return run(BALSA, "config", "check", file, check=is_right)

    assert "ok" in check("keep_history_ms = 1", True)
    assert "keep_histroy_ms is unknown" in check("keep_histroy_ms = 1", False)
    assert 'keep_history_ms is "1h"' in check('keep_history_ms = "1h"', False)
