"""What clients notice of their node and its leader."""

import json
import signal

import grpc
import pytest
from client import Client
from rig import probe, request, until

HAS_LEADER = [("hasleader", "true")]


def test_writes_have_the_headers_of_reads(store, client):
    assert client.Put(key=b"a").header == client.Range(key=b"a").header
    renewals = client.stream("LeaseKeepAlive")
    renewals.send(ID=1)
    assert renewals.read().header == client.Range(key=b"a").header
    header = json.loads(probe(store.port(), "/v3/kv/put", {"key": "YQ=="}))["header"]
    assert header == store.status()["header"]
    assert header.keys() == {"cluster_id", "member_id", "revision", "raft_term"}


@pytest.mark.long
@pytest.mark.parametrize("leads", [False, True])
def test_a_node_that_is_cut_off_ends_watchers_and_refuses_puts(pool, leads, baseline):
    with pool.lend(3) as store:
        node = (store.leader() + (not leads)) % 3
        others = [store.running[other] for other in store.nodes if other != node]
        with Client(store, node) as client:
            watcher = client.stream("Watch", HAS_LEADER)
            watcher.send(create_request={"key": b"a"})
            assert watcher.read().created
            for other in others:
                other.send_signal(signal.SIGSTOP)
            with pytest.raises(grpc.RpcError, match="etcdserver: no leader"):
                watcher.read()
        assert "leader" not in store.status(node)
        put = store.port(node), "/v3/kv/put", {"key": "YQ=="}
        error = json.load(request(*put))["message"]
        # etcd lets its deadline pass.
        assert error in ("etcdserver: no leader", "etcdserver: request timed out") or baseline
        for other in others:
            other.send_signal(signal.SIGCONT)
        until(lambda: probe(*put, headers=dict(HAS_LEADER)), "it has a leader again")
