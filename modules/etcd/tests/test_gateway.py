"""JSON under /v3/, and the probes."""

import base64
import json
from concurrent.futures import ThreadPoolExecutor

from rig import probe, request, until


def b64(text):
    return base64.b64encode(text.encode()).decode()


KEY, VALUE = b64("key"), b64("value")


def parse(text):
    """Without the fields that name the server."""
    own = "cluster_id", "member_id", "raft_term"
    return json.loads(text, object_hook=lambda all: {k: all[k] for k in all if k not in own})


def post(store, path, body, **options):
    response = request(store.port(), f"/v3/{path}", body, **options)
    return response.status, parse(response.read())


def test_answers_and_errors_are_those_of_etcd(store, etcd, baseline):
    unchanged = {"key": KEY, "target": "MOD", "result": "EQUAL", "mod_revision": 2}
    txn = {"compare": [unchanged], "success": [{"requestPut": {"key": KEY, "prev_kv": True}}]}
    calls = [
        ("lease/grant", {"ID": 26, "TTL": "900"}),
        ("lease/grant", {"ID": 26, "TTL": 900}),
        ("kv/put", {"key": KEY, "value": VALUE, "lease": "26"}),
        ("kv/put", {}),
        ("kv/range", {"key": KEY, "not_a_field": True}),
        ("kv/range", {"key": b64("a"), "rangeEnd": b64("z"), "sort_order": 2, "keysOnly": True}),
        ("kv/range", {"key": KEY, "revision": 50}),
        ("kv/txn", txn),
        ("kv/txn", txn),
        ("kv/deleterange", {"key": KEY, "prev_kv": True}),
        ("kv/compaction", {"revision": 3}),
        ("lease/keepalive", {"ID": 26}),
        ("lease/leases", b""),
        ("lock/lock", {"name": KEY, "lease": 26}),
        ("lock/unlock", {"key": b64("key/1a")}),
        ("election/leader", {"name": KEY}),
        ("election/campaign", {"name": KEY, "lease": 26, "value": VALUE}),
        ("election/leader", {"name": KEY}),
        ("kv/lease/revoke", {"ID": 26}),
        ("lease/revoke", {"ID": 26}),
        ("lease/timetolive", {"ID": 26}),
        ("lease/keepalive", {"ID": 26}),
        ("maintenance/alarm", {}),
        ("kv/put", {"key": KEY, "value": b64("x" * 1_500_000)}),
        ("kv/put", {"key": KEY, "value": b64("x" * 1_600_000)}),
    ]
    # What `curl -d` sends.
    headers = {"content-type": "application/x-www-form-urlencoded"}
    for path, body in calls:
        ours, theirs = (post(each, path, body, headers=headers) for each in (store, etcd))
        # Debian builds etcd with a newer gateway, which lacks this copy of the message.
        assert ours[1].pop("error", None) == ours[1].get("message") or baseline
        assert ours == theirs, path


def test_a_watch_has_the_lines_of_etcd(store, etcd):
    def lines(store):
        watch = request(
            store.port(), "/v3/watch", {"create_request": {"key": KEY, "prev_kv": True}}
        )
        yield parse(watch.readline())
        for path in "kv/put", "kv/deleterange":
            post(store, path, {"key": KEY, "value": VALUE})
            yield parse(watch.readline())

    assert list(lines(store)) == list(lines(etcd))


def test_a_lock_is_answered_when_it_is_free(store):
    for lease in 1, 2:
        post(store, "lease/grant", {"ID": lease, "TTL": 900})
    held = post(store, "lock/lock", {"name": KEY, "lease": 1})[1]
    with ThreadPoolExecutor() as threads:
        second = threads.submit(post, store, "lock/lock", {"name": KEY, "lease": 2})
        until(
            lambda: "kvs" in post(store, "kv/range", {"key": b64("key/2")})[1], "the second waits"
        )
        assert not second.done()
        post(store, "lock/unlock", {"key": held["key"]})
        assert second.result()[1]["key"] == b64("key/2")


def test_a_node_tells_its_version_and_address(store):
    version = json.loads(probe(store.port(), "/version"))
    assert version == {"etcdserver": store.status()["version"], "etcdcluster": "3.5.0"}
    members = post(store, "cluster/member/list", b"")[1]["members"]
    assert [member["clientURLs"] for member in members] == [[store.url()]]


def test_probes_succeed(store):
    for path in "/health", "/health?serializable=true&exclude=NOSPACE":
        assert json.loads(probe(store.port(), path))["health"] == "true"
    for path in "/readyz", "/livez":
        assert probe(store.port(), path).strip() == b"ok"
