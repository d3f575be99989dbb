"""balsa-etcd-import, from a real etcd."""

import grpc
import pytest
from client import Client
from moving import ALL, TOOL, Proxy, before, certificates, copy
from rig import PATIENCE
from stores import Balsa, Etcd, Program

LEASE = 0x0102030405060708


@pytest.fixture(autouse=True)
def needs_balsa(baseline):
    if baseline:
        pytest.skip("etcd takes no import")


@pytest.fixture
def source(etcd):
    """Has 8 revisions. The last is a deletion."""
    with Client(etcd) as source:
        source.LeaseGrant(ID=LEASE, TTL=3600)
        source.LeaseGrant(ID=7, TTL=5000)
        for key in [b"\0", b"a", b"b"]:
            source.Put(key=key, value=b"first")
        changes = [{"request_put": {"key": key, "lease": LEASE}} for key in [b"\xff\xff", b"a"]]
        source.Txn(success=changes)
        source.DeleteRange(key=b"b")
        source.Put(key=b"b", value=b"second")
        source.DeleteRange(key=b"b")
        yield source


def contents(client, oldest=1):
    """All that a client can read, from a revision on."""
    newest = client.Range(key=b"a").header.revision
    keys = [list(client.Range(**ALL, revision=at).kvs) for at in range(oldest, newest + 1)]
    watch, events = client.watch(**ALL, start_revision=oldest, prev_kv=True), []
    while not events or events[-1].kv.mod_revision < newest:
        events += watch.read().events
    leases = [client.LeaseTimeToLive(ID=each.ID, keys=True) for each in client.LeaseLeases().leases]
    return keys, events, {each.ID: (each.grantedTTL, sorted(each.keys)) for each in leases}


def expect_closed(client):
    for call in [client.Range, client.DeleteRange, client.watch, lambda **_: client.LeaseLeases()]:
        with pytest.raises(grpc.RpcError, match="an import is not complete"):
            call(**ALL)


def test_the_copy_has_the_history_and_goes_on_like_etcd(etcd, source, store, client):
    assert "verified revision 8; keys: 3, events: 8, leases: 2" in copy(etcd, store)
    assert contents(client) == contents(source)
    for each in [source, client]:
        each.Put(key=b"\0")
        each.LeaseRevoke(ID=LEASE)
    assert "the target is in use" in copy(etcd, store, check=False)
    assert "serves the module etcd; to copy from Balsa" in copy(store, etcd, check=False)
    assert contents(client) == contents(source)


def test_history_begins_where_etcd_was_compacted(etcd, source, pool):
    for revision in [5, 6]:
        source.Compact(revision=revision, physical=True)
        with pool.lend() as store, Client(store) as client:
            assert f"revisions {revision} to 8" in copy(etcd, store)
            assert contents(client, revision) == contents(source, revision)
            assert "compacted" in store.ctl("get", "a", f"--rev={revision - 1}", check=False)


def test_only_the_newest_revision_is_copied(etcd, source, pool):
    for flags in [["--no-history"], []]:
        if not flags:
            source.Compact(revision=8, physical=True)
        with pool.lend() as store, Client(store) as client:
            copy(etcd, store, *flags)
            assert client.Range(**ALL).kvs == source.Range(**ALL).kvs
            assert "compacted" in store.ctl("get", "a", "--rev=7", check=False)
            assert client.Put(key=b"a").header.revision == 9


def test_an_empty_etcd_is_copied_and_a_lease_is_a_use(etcd, store, client):
    assert "verified revision 1; keys: 0" in copy(etcd, store)
    client.LeaseGrant(TTL=3600)
    assert "the target is in use" in copy(etcd, store, check=False)


def test_writes_stop_the_import_but_the_end_of_a_lease_does_not(etcd, source, store, client):
    for write, words in [
        (lambda: source.Put(key=b"late"), 'the key "late" in revision 9'),
        (lambda: source.DeleteRange(key=b"a"), 'the key "a" in revision 10'),
        (lambda: source.LeaseGrant(ID=9, TTL=3600), "the lease 0000000000000009 is new"),
    ]:
        with before("Begin", client, write) as proxy:
            assert words in copy(etcd, proxy, check=False)
        expect_closed(client)
    with before("Begin", client, lambda: source.LeaseRevoke(ID=LEASE)) as proxy:
        copy(etcd, proxy)
    assert contents(client) == contents(source)


def test_a_copy_serves_only_when_it_is_verified(etcd, source, store, client, tmp_path):
    with before("ReadLeases", client, lambda: source.Put(key=b"late")) as proxy:
        error = copy(etcd, proxy, check=False)
    assert "can be run again" in error and 'the key "late"' in error
    expect_closed(client)
    with (
        before("ReadRange", client, lambda: tool.kill()) as proxy,
        Program(tmp_path / "log", TOOL, "--from", etcd.url(), "--to", proxy.url()) as tool,
    ):
        assert tool.wait(PATIENCE) < 0 and "verifying" in tool.output()
    expect_closed(client)
    copy(etcd, store)
    assert contents(client) == contents(source)
    assert "an import of revision 9 is complete" in copy(etcd, store, check=False)


def test_a_wrong_copy_is_noticed(etcd, source, store, client):
    source.Compact(revision=3)
    for change, words in [
        ((b"first", b"wrong"), "the keys of the oldest revision differ"),
        ((b"second", b"wrong!"), "the events differ"),
        # The field with 5000 seconds.
        ((b"\x10\x88\x27", b"\x10\x89\x27"), "the lease 0000000000000007 differs"),
    ]:
        with Proxy(client, "Load", lambda load, change=change: load.replace(*change)) as proxy:
            assert words in copy(etcd, proxy, check=False)
        expect_closed(client)
    copy(etcd, store)
    assert contents(client, 3) == contents(source, 3)


def test_a_batch_whose_answer_is_lost_is_loaded_once(etcd, source, client):
    for batch in range(11):
        keys = [b"many/%d/%d" % (batch, at) for at in range(100)]
        source.Txn(success=[{"request_put": {"key": key}} for key in keys])
    lost = set()

    def lose(load):
        if load in lost:
            return load
        lost.add(load)
        client.channel.unary_unary("/etcd.v1.Import/Load")(load)
        raise ConnectionError

    with Proxy(client, "Load", lose) as proxy:
        copy(etcd, proxy)
    assert len(lost) == 2
    assert contents(client, 18) == contents(source, 18)


@pytest.mark.long
def test_both_sides_have_the_certificates_of_kubeadm(start, kubeadm_tls):
    tls, rule = kubeadm_tls, '[[allow]]\nwho = ["cert:kube-apiserver-etcd-client"]\ncall = ["*"]'
    etcd, store = start(Etcd, tls=tls), start(Balsa, tls=tls, toml=rule)
    etcd.ctl("put", "a", "secret")
    flags = certificates(tls)
    assert "certificate is not valid" in copy(etcd, store, *flags[1:], check=False)
    assert f"Balsa at {store.url()}" in copy(etcd, store, *flags[:4], check=False)
    copy(etcd, store, *flags)
    assert store.ctl("get", "a").split() == ["a", "secret"]


@pytest.mark.long
def test_a_store_is_larger_than_the_memory_of_the_tool(etcd, source, store, client):
    # Small keys come first, so that pages have grown when the large ones begin.
    for batch in range(200):
        keys = [b"few bytes/%d/%d" % (batch, at) for at in range(100)]
        source.Txn(success=[{"request_put": {"key": key, "value": key}} for key in keys])
    for at in range(120):
        put = source.Put(key=b"large/%d" % at, value=bytes([at]) * (1536 * 1024 - 100))
    source.Compact(revision=put.header.revision - 60)
    source.DeleteRange(key=b"few bytes/1", range_end=b"few bytes/2")
    assert "keys: 9023, events: 11161" in copy(etcd, store, under=["prlimit", f"--data={80 << 20}"])
    assert client.Range(key=b"large/7").kvs == source.Range(key=b"large/7").kvs
