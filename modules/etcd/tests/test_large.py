"""Deletes of many keys, and large answers of transactions and in JSON."""

import json
import re

import grpc
import pytest
from client import Client
from rig import request, until
from stores import Balsa
from test_limits import ALL, MIB, fill, key, puts

ALL_IN_JSON = {"key": "AA==", "range_end": "AA=="}
MANY = pytest.param(100_000, marks=pytest.mark.long)
PATIENT = {"connect-timeout-ms": "300000"}


def count_of(client, **more):
    return client.Range(**ALL, count_only=True, **more).count


def state_bytes(store, node):
    metrics = request(store.port(node) + 2, "/metrics").read().decode()
    return float(re.search(r"^balsa_module_state_bytes\S* (\S+)", metrics, re.MULTILINE)[1])


def refusal(method, **fields):
    with pytest.raises(grpc.RpcError) as error:
        method(**fields)
    assert error.value.code() == grpc.StatusCode.RESOURCE_EXHAUSTED
    return error.value.details()


def events_of(client, revision):
    return client.watch(**ALL, prev_kv=True, start_revision=revision).read().events


def assert_deletions(events, count, revision):
    assert {(event.type, event.kv.mod_revision) for event in events} == {(1, revision)}
    assert [event.prev_kv.key for event in events] == list(map(key, range(count)))


@pytest.mark.parametrize("count", [4500, MANY])
def test_a_lease_is_revoked_in_one_revision(client, count):
    lease = client.LeaseGrant(TTL=3600).ID
    fill(client, count, 16, lease=lease)
    stream, last = client.watch(**ALL, prev_kv=True), client.watch(key=key(count - 1))
    revision = client.LeaseRevoke(ID=lease).header.revision
    client.Put(key=b"later")
    assert (count_of(client), count_of(client, revision=revision - 1)) == (1, count)
    assert_deletions(stream.read().events, count, revision)
    assert last.read().events[0].kv.mod_revision == revision


@pytest.mark.long
def test_a_lease_expires_in_one_revision(client):
    lease, renewals = client.LeaseGrant(TTL=20).ID, client.stream("LeaseKeepAlive")
    for first in range(0, 100_000, 125):
        revision = client.Txn(success=puts(range(first, first + 125), lease=lease)).header.revision
        renewals.send(ID=lease)
        assert renewals.read().TTL
    assert_deletions(events_of(client, revision + 1), 100_000, revision + 1)


@pytest.mark.long
def test_a_delete_through_a_follower_outlasts_the_leader_and_is_compacted(start):
    store = start(Balsa, size=3, toml='max_bytes = "1 GiB"')
    leader = store.leader()
    follower = (leader + 1) % 3
    with Client(store, follower) as client:
        fill(client, 10_000, 16)
        answer = client.DeleteRange(**ALL, prev_kv=True)
        store.kill(leader)
        assert answer.deleted == len(answer.prev_kvs) == 10_000
        store.leader()
        assert count_of(client) == 0
        revision = answer.header.revision
        assert_deletions(events_of(client, revision), 10_000, revision)
        client.Compact(revision=client.Put(key=b"later").header.revision)
        until(lambda: state_bytes(store, follower) < 1000, "rows are gone")


@pytest.mark.long
def test_the_most_keys_are_returned_and_deleted_and_one_more_is_refused(start):
    store, most = start(Balsa), 120_000
    with Client(store) as client:
        lease = client.LeaseGrant(TTL=3600).ID
        fill(client, most + 1, 16, lease=lease)
        assert "smaller ranges" in refusal(client.DeleteRange, **ALL)
        assert "smaller ranges" in refusal(client.LeaseRevoke, ID=lease)
        read = {"success": [{"request_range": ALL_IN_JSON}]}
        answer = json.load(request(store.port(), "/v3/kv/txn", read, PATIENT))
        assert len(answer["responses"][0]["response_range"]["kvs"]) == most + 1
        client.DeleteRange(key=key(most))
        answer = client.Txn(success=[{"request_delete_range": ALL | {"prev_kv": True}}])
        assert len(answer.responses[0].response_delete_range.prev_kvs) == most
        assert client.LeaseRevoke(ID=lease).header.revision == answer.header.revision
        revision = answer.header.revision
        assert_deletions(events_of(client, revision), most, revision)
        watcher = ALL_IN_JSON | {"start_revision": revision}
        lines = request(store.port(), "/v3/watch", {"create_request": watcher})
        assert json.loads(lines.readline())["result"]["created"]
        assert len(json.loads(lines.readline())["result"]["events"]) == most


@pytest.mark.parametrize(
    ("count", "times", "size"),
    [(2500, 127, 16)]
    + [pytest.param(*it, marks=pytest.mark.long) for it in [(2500, 127, 2000), (250_000, 1, 16)]],
)
def test_a_write_that_looks_at_too_many_keys_is_told_the_remedy(client, count, times, size):
    def refused(compare=(), ops=()):
        text = refusal(client.Txn, compare=compare, success=[*ops, *puts([count])])
        return re.search("nothing was changed: .*(smaller ranges|Range with a limit)", text)

    fill(client, count, size)
    revision = client.Put(key=key(0), value=b"v" * size).header.revision
    exist = [ALL | {"target": "VERSION", "result": "GREATER"}] * times
    assert refused(exist)
    assert refused([ALL | {"target": "VALUE", "result": "NOT_EQUAL", "value": b"vvv"}] * times)
    none, newest = {"max_mod_revision": 1}, {"sort_target": "MOD", "sort_order": "DESCEND"}
    for more in {}, none, none | {"revision": revision - 1}, newest, newest | {"limit": 1}:
        assert refused(ops=[{"request_range": ALL | more}] * times), more
    if times == 1:
        some = ALL | {"range_end": key(119_000)}
        assert refused([exist[0] | some], [{"request_delete_range": some}])
        assert refused(ops=[{"request_range": ALL | {"count_only": True}}] * 100)
    answer = client.Txn(compare=exist, failure=puts([count]))
    assert (answer.succeeded, answer.header.revision) == (True, revision)


def test_a_transaction_with_thousands_of_keys_has_the_answer_of_etcd(client, etcd):
    read = {"request_range": ALL}
    delete = {"request_delete_range": {"key": key(1), "range_end": key(2400), "prev_kv": True}}
    ops = [read, *puts([0], prev_kv=True), {"request_txn": {"success": [delete, read]}}]
    with Client(etcd) as reference:
        for each in client, reference:
            fill(each, 2500, 200, lease=each.LeaseGrant(ID=-7, TTL=3600).ID)
        ours, theirs = (each.Txn(success=ops) for each in (client, reference))
    assert (ours.header.revision, ours.succeeded) == (theirs.header.revision, True)
    assert ours.responses == theirs.responses


def test_only_a_write_has_a_limit_of_15_mebibytes(store, client, baseline):
    fill(client, 16, MIB)
    read = {"request_range": ALL}
    answer = client.Txn(success=[read])
    assert [len(kv.value) for kv in answer.responses[0].response_range.kvs] == [MIB] * 16
    assert answer.header.member_id
    if not baseline:
        assert "leave out prev_kv" in refusal(client.DeleteRange, **ALL, prev_kv=True)
        assert "Range with a limit" in refusal(client.Txn, success=[*puts([99]), read])
    assert len(json.load(request(store.port(), "/v3/kv/range", ALL_IN_JSON, PATIENT))["kvs"]) == 16
