"""balsa-etcd-import --export, to a real etcd."""

import contextlib
import json

import pytest
from client import Client
from moving import ALL, Proxy, before, certificates, export, restore
from rig import free_ports, until
from stores import Balsa, Etcd
from test_kubernetes import RULE, ApiServer, resource

DONE = "etcd and all its keys are above"


@pytest.fixture(autouse=True)
def needs_balsa(baseline):
    if baseline:
        pytest.skip("only Balsa is exported")


@pytest.fixture
def source(client):
    """Has 6 revisions. The lock's holder is not its first key."""
    for lease in [0xA, 0xB, 0xC]:
        client.LeaseGrant(ID=lease, TTL=3600 + lease)
    for key, lease in [(b"\0", 0), (b"a", 0), (b"\xff", 0xA), (b"lock/b", 0xB), (b"lock/a", 0xA)]:
        client.Put(key=key, value=b"first", lease=lease)
    return client


def contents(store):
    with Client(store) as client:
        ids = [each.ID for each in client.LeaseLeases().leases]
        keys = [(kv.key, kv.value, kv.lease) for kv in client.Range(**ALL).kvs]
        return keys, {each: client.LeaseTimeToLive(ID=each).grantedTTL for each in ids}


def put_many(client, batches):
    for batch in range(batches):
        keys = [b"few bytes/%d/%d" % (batch, at) for at in range(100)]
        client.Txn(success=[{"request_put": {"key": key, "value": key}} for key in keys])


def test_the_printed_steps_lead_above_the_last_revision(store, source, start):
    etcd = start(Etcd, size=3)
    last = [source.Put(key=b"a", value=b"%d" % at) for at in range(50)][-1].header.revision
    output = export(store, etcd)
    assert f"verified revision {last}; keys: 5, leases: 3" in output and DONE not in output
    assert contents(etcd) == contents(store)
    assert output.endswith(export(store, etcd))
    restore(etcd, output)
    etcd.start()
    assert DONE in export(store, etcd)
    assert contents(etcd) == contents(store)
    with Client(etcd, node=2) as target:
        kvs = {kv.key: kv for kv in target.Range(**ALL).kvs}
        assert min(kv.mod_revision for kv in kvs.values()) > last
        assert kvs[b"lock/b"].create_revision < kvs[b"lock/a"].create_revision
        assert target.watch(**ALL, start_revision=last + 1).read().compact_revision > last
    source.LeaseGrant(ID=9, TTL=3600)
    assert "etcd lacks the lease 0000000000000009" in export(store, etcd, check=False)
    source.Put(key=b"a")
    assert "nor a copy of what Balsa has now" in export(store, etcd, check=False)


def test_the_last_step_waits_for_leases_that_have_ended_in_balsa(store, client, etcd):
    client.Put(key=b"a", lease=client.LeaseGrant(ID=1, TTL=3600).ID)
    restore(etcd, export(store, etcd))
    etcd.start()
    client.LeaseRevoke(ID=1)
    assert "revoke them or wait until they end" in export(store, etcd, check=False)
    etcd.ctl("lease", "revoke", "1")
    assert DONE in export(store, etcd)


def test_a_target_in_use_is_not_changed(store, source, etcd):
    assert "--to must be etcd" in export(etcd, store, check=False)
    with Client(etcd) as target:
        target.LeaseGrant(ID=1, TTL=3600)
        assert "the target is in use" in export(store, etcd, check=False)
        target.LeaseRevoke(ID=1)
        with Proxy(target, "Txn", lambda txn: txn.replace(b"first", b"wrong")) as proxy:
            assert "the keys differ" in export(store, proxy, check=False)
        target.Put(key=b"precious")
    kept = contents(etcd)
    assert 'the key "precious" is newer' in export(store, etcd, check=False)
    assert contents(etcd) == kept


def test_writes_stop_the_export_but_the_end_of_a_lease_does_not(store, source, etcd):
    with Client(etcd) as target:
        with before("Txn", target, lambda: source.DeleteRange(key=b"a")) as proxy:
            error = export(store, proxy, check=False)
        assert "can be run again" in error and 'the key "a" in revision 7' in error
        with before("Txn", target, lambda: source.LeaseRevoke(ID=0xA)) as proxy:
            assert "deleting an unfinished export" in export(store, proxy)
    assert contents(etcd) == contents(store)


def test_requests_fit_the_limits_of_etcd(store, source, start):
    etcd = start(Etcd, flags=["--max-txn-ops=20", "--max-request-bytes=10000"])
    put_many(source, 2)
    source.Put(key=b"large", value=bytes(900_000))
    assert '--max-request-bytes for the key "large"' in export(store, etcd, check=False)
    source.Put(key=b"large", value=bytes(9960))
    export(store, etcd)
    assert contents(etcd) == contents(store)


@pytest.mark.long
def test_the_export_takes_longer_than_a_lease(store, source, etcd):
    def outlast():
        target.LeaseGrant(ID=2, TTL=8)
        until(lambda: 2 not in contents(etcd)[1] and 1 not in contents(store)[1], "leases end")

    with Client(etcd) as target, before("Txn", target, outlast) as proxy:
        source.LeaseGrant(ID=1, TTL=5)
        source.Put(key=b"brief", lease=1)
        export(store, proxy)
    assert contents(etcd) == contents(store)


@pytest.mark.long
def test_a_store_is_larger_than_the_memory_of_the_tool(store, source, etcd):
    put_many(source, 200)
    for at in range(80):
        source.Put(key=b"large/%d" % at, value=bytes([at]) * (1536 * 1024 - 100))
    assert "keys: 20085" in export(store, etcd, under=["prlimit", f"--data={80 << 20}"])
    with Client(etcd) as target:
        assert target.Range(key=b"large/7").kvs[0].value == bytes([7]) * (1536 * 1024 - 100)


@pytest.mark.long
def test_kubernetes_goes_on_with_etcd(start, kubeadm_tls, tmp_path_factory):
    @contextlib.contextmanager
    def serving(store):
        with free_ports() as port, ApiServer(tmp_path_factory.mktemp("kube"), port, store) as kube:
            for path in "/readyz", "/api/v1/namespaces/default":
                kube.until(lambda path=path: kube.call(path), f"{path} answers")
            yield kube

    path, flags = "/api/v1/namespaces/default/configmaps", certificates(kubeadm_tls)
    store, etcd = start(Balsa, tls=kubeadm_tls, toml=RULE), start(Etcd, tls=kubeadm_tls)
    with serving(store) as kube:
        kube.create(resource("ConfigMap", "kept"))
        stale = kube.kubectl("get configmap kept -o json")
        kube.kubectl("label configmap kept colour=red")
        last = int(kube.list(path)["metadata"]["resourceVersion"])
    restore(etcd, export(store, etcd, *flags))
    etcd.start()
    assert DONE in export(store, etcd, *flags)
    store.kill()
    with serving(etcd) as kube:
        kept = kube.list(f"{path}/kept")["metadata"]
        assert kept["uid"] == json.loads(stale)["metadata"]["uid"]
        assert kept["labels"] == {"colour": "red"} and int(kept["resourceVersion"]) > last
        assert "Conflict" in kube.kubectl("replace --validate=false -f -", input=stale, check=False)
        assert kube.list(f"{path}?watch=1&resourceVersion={last}")["object"]["code"] == 410
        kube.kubectl("label configmap kept size=large")
        kube.until(lambda: b"large" in kube.call(f"{path}?resourceVersion=0"), "the cache follows")
