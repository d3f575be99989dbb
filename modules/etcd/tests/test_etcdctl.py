"""etcd's command line."""

import contextlib
import json
import re

import pytest
from rig import until
from stores import Program


@pytest.fixture
def background(tmp_path_factory):
    with contextlib.ExitStack() as stack:
        yield lambda command: stack.enter_context(
            Program(tmp_path_factory.mktemp("etcdctl") / "log", *command)
        )


def test_keys_have_a_history_until_it_is_compacted(store):
    def words(line):
        return " ".join(store.ctl(*line.split()).split())

    assert words("put fruit apple") == "OK"
    assert words("put fruit pear --prev-kv") == "OK fruit apple"
    assert words("put fish cod") == "OK"
    assert words("get f --prefix") == "fish cod fruit pear"
    assert words("get f --from-key --sort-by=MODIFY --order=ASCEND --keys-only") == "fruit fish"
    assert words("get a z --limit=1 --consistency=s") == "fish cod"
    assert words("del fruit --prev-kv") == "1 fruit pear"
    assert words("get fruit --rev=2") == "fruit apple"
    assert words("compact 3") == "compacted revision 3"
    assert words("get fruit --rev=3") == "fruit pear"
    assert "has been compacted" in store.ctl("get", "fruit", "--rev=2", check=False)
    assert "has been compacted" in store.ctl("watch", "fruit", "--rev=2", check=False)
    assert "future revision" in store.ctl("get", "fruit", "--rev=6", check=False)


def test_a_transaction_takes_one_branch(store):
    script = 'create("seat") = "0"\n\nput seat taken\n\nget seat\n\n'
    assert store.ctl("txn", input=script).split() == ["SUCCESS", "OK"]
    assert store.ctl("txn", input=script).split() == ["FAILURE", "seat", "taken"]


def test_a_watch_prints_old_events_new_events_and_progress(store, background):
    store.ctl("put", "door", "open")
    watch = background(store.etcdctl("watch", "--interactive"))
    watch.stdin.write(b"watch --rev=1 --prev-kv door\n")
    watch.prints("PUT\ndoor\nopen\n")
    store.ctl("del", "door")
    watch.prints("DELETE\ndoor\nopen\ndoor\n")
    store.ctl("put", "other", "key")
    watch.stdin.write(b"progress\n")
    watch.prints("progress notify: 4")


def test_a_lease_takes_its_keys_with_it(store):
    lease = store.ctl("lease", "grant", "900").split()[1]
    store.ctl("put", "guest", "here", f"--lease={lease}")
    assert lease in store.ctl("lease", "list")
    assert "TTL(900)" in store.ctl("lease", "keep-alive", "--once", lease)
    assert "keys([guest])" in store.ctl("lease", "timetolive", "--keys", lease)
    store.ctl("lease", "revoke", lease)
    assert store.ctl("get", "guest") == ""
    assert "lease not found" in store.ctl("lease", "revoke", lease, check=False)


@pytest.mark.parametrize("command", [("lock", "--ttl=900", "turn"), ("elect", "turn", "proposal")])
def test_the_second_candidate_waits_for_the_first(store, background, command):
    first = background(store.etcdctl(*command))
    first.prints("turn/")
    second = background(store.etcdctl(*command))
    until(lambda: store.ctl("get", "turn/", "--prefix").count("turn/") == 2, "the second waits")
    assert second.output() == ""
    first.terminate()
    second.prints("turn/")


def test_routine_maintenance_succeeds(store):
    def digest():
        store.ctl("get", "a")  # The node has caught up after this.
        return json.loads(store.ctl("endpoint", "hashkv", "-w=json"))[0]["HashKV"]["hash"]

    store.ctl("put", "a", "1")
    before = digest()
    assert "Finished defragmenting" in store.ctl("defrag")
    assert digest() == before
    store.ctl("put", "a", "2")
    assert digest() != before
    assert store.ctl("alarm", "list") == store.ctl("alarm", "disarm") == ""
    assert json.loads(store.ctl("endpoint", "health", "-w=json"))[0]["health"]
    assert store.ctl("get", "a", "--user=unknown:password") == "a\n2\n"


@pytest.mark.skipif("config.getoption('baseline')", reason="etcd does these itself")
def test_unsupported_maintenance_names_the_way_of_balsa(store, tmp_path):
    peer = f"--peer-urls=http://127.0.0.1:{store.port(1)}"
    assert "balsa backup" in store.ctl("snapshot", "save", tmp_path / "file", check=False)
    assert "replicas" in store.ctl("member", "add", "second", "--learner", peer, check=False)
    assert "[[allow]]" in store.ctl("role", "add", "readers", check=False)


def test_three_nodes_lose_their_leader_and_then_their_majority(start_store, background):
    store = start_store(size=3)
    until(lambda: all(store.url(n) in store.ctl("member", "list") for n in store.nodes), "all show")
    assert len(store.ctl("endpoint", "status", "--cluster").splitlines()) == 3
    lease = store.ctl("lease", "grant", "900").split()[1]
    store.ctl("put", "step", "before", f"--lease={lease}")
    watches = [background(store.etcdctl("watch", "step", "--rev=1", node=n)) for n in store.nodes]
    for watch in watches:
        watch.prints("before")

    store.kill(store.leader())
    store.ctl("put", "step", "after", "--ignore-lease", node=store.leader())
    store.start()
    for watch in watches:
        watch.prints("after")
        assert re.findall("PUT\nstep\n(.*)", watch.output()) == ["before", "after"]
    assert "keys([step])" in store.ctl("lease", "timetolive", "--keys", lease)
    hashes = json.loads(store.ctl("endpoint", "hashkv", "--cluster", "-w=json"))
    assert len({each["HashKV"]["hash"] for each in hashes}) == 1

    store.kill(1)
    store.kill(2)
    store.ctl("get", "step", "--command-timeout=2s", check=False)
    assert store.ctl("get", "step", "--consistency=s") == "step\nafter\n"
    assert store.url() in store.ctl("endpoint", "status")
