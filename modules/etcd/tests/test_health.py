"""What probes, alarms and `balsa status` say of a store that is well, full or closed."""

import json
import re
import shutil

import grpc
import pytest
from client import Client
from rig import probe, request, until
from stores import ROOT, Balsa, environment, run, tool

JSON = {"content-type": "application/json"}
NO_SPACE = 503, '{"health":"false","reason":"ALARM NOSPACE"}\n'


def get(store, path, node=0):
    with request(store.port(node), path, headers={"host": "balsa.databases:6000"}) as response:
        return response.status, response.read().decode()


def warnings(store):
    return "\n".join(json.loads(store.operate("status", "--output=json")).get("warnings", []))


def in_use(store):
    status = store.status()
    assert int(status["dbSizeInUse"]) <= int(status["dbSize"])
    return int(status["dbSizeInUse"])


def test_probes_answer_as_those_of_etcd(store, etcd):
    paths = """/health /health?serializable=true /health?exclude=NOSPACE&exclude=CORRUPT
        /livez /livez?verbose /livez/serializable_read /livez/data_corruption
        /livez?verbose=false&exclude=serializable_read /readyz /readyz?verbose /readyz/unknown
        /readyz?exclude=data_corruption&exclude=unknown /readyz/serializable_read
        /readyz/linearizable_read?verbose /readyz/data_corruption?exclude=data_corruption"""

    def answer(store, path):
        code, text = get(store, path)
        # etcd's order is random, and it has this check from 3.5.19.
        return code, sorted(text.replace("[+]non_learner ok\n", "").split("\n"))

    def change(action, alarm):
        for each in store, etcd:
            body = {"action": action, "alarm": alarm, "memberID": 1}
            assert probe(each.port(), "/v3beta/maintenance/alarm", body)

    for alarm in "NONE", "NOSPACE", "CORRUPT":
        change("ACTIVATE", alarm)
        for path in paths.split():
            assert answer(store, path) == answer(etcd, path), (alarm, path)
        change("DEACTIVATE", alarm)


def test_each_path_of_the_gateway_is_also_below_v3beta():
    text = "".join(file.read_text() for file in ROOT.glob("modules/etcd/proto/*.proto"))
    assert re.findall(r'"/v3/(\S+)"', text) == re.findall(r'"/v3beta/(\S+)"', text) != []


def test_only_probes_are_open_to_all(start):
    store = start(Balsa, toml='[[allow]]\nwho = ["*"]\ncall = ["etcdserverpb.KV/Range"]')
    for path in "/version", "/health", "/livez", "/readyz":
        assert get(store, path)[0] == 200
    assert "not a host name of the node" in get(store, "/etcdserverpb.KV/Range?key=YQ==")[1]
    assert request(store.port(), "/v3beta/maintenance/status", {}).status == 403


def test_a_quota_warns_and_then_raises_an_alarm_that_ends_by_itself(start):
    store = start(Balsa, toml='max_bytes = "8 MiB"')
    with Client(store) as client:

        def put(count):
            for _ in range(count):
                client.Put(key=b"a", value=bytes(100_000))

        put(40)
        assert 4_000_000 < in_use(store) < 4_020_000
        assert "module etcd" not in warnings(store)
        put(10)
        assert "module etcd: over 80 % of the room for puts" in warnings(store)
        assert b'balsa_module_warning{module="etcd"} 1' in probe(store.port() + 2, "/metrics")
        assert get(store, "/health")[0] == 200
        put(20)
        assert "module etcd uses 83 % of its quota" in warnings(store)

        with pytest.raises(grpc.RpcError, match="database space exceeded"):
            put(10)
        store.ctl("alarm", "disarm")
        assert "alarm:NOSPACE" in store.ctl("alarm", "list")
        assert "NOSPACE" in store.ctl("endpoint", "health", check=False)
        assert store.status()["errors"] == ["alarm:NOSPACE "]
        assert get(store, "/health") == NO_SPACE
        assert get(store, "/health?exclude=NOSPACE")[0] == get(store, "/readyz")[0] == 200
        assert "NOSPACE" in warnings(store)

        store.ctl("compact", store.status()["header"]["revision"])
        until(lambda: in_use(store) < 110_000, "the history is gone")
        assert store.ctl("alarm", "list") == ""
        assert "errors" not in store.status()
        assert get(store, "/health")[0] == 200
        assert "module etcd" not in warnings(store)
        assert b"balsa_module_warning{" not in probe(store.port() + 2, "/metrics")
        put(1)


def test_a_put_that_is_larger_than_all_before_fails_with_the_alarm(start):
    store = start(Balsa, toml='max_bytes = "3 MiB"')
    assert store.ctl("alarm", "list") == ""
    for _ in range(7):
        store.ctl("put", "a", input="v" * 100_000)
    assert "database space exceeded" in store.ctl("put", "a", input="v" * 1_500_000, check=False)
    assert "alarm:NOSPACE" in store.ctl("alarm", "list")
    assert get(store, "/health") == NO_SPACE


def test_a_full_disk_raises_the_alarm(start):
    store = start(Balsa)
    file = store.directory / "balsa.toml"
    usual = file.read_text()

    def restart(text):
        store.kill()
        file.write_text(text)
        store.start()

    if shutil.disk_usage(store.directory).free > 2**40:
        pytest.skip("no reserve fills this disk")
    restart(usual + '[storage]\nreserve_bytes = "1 TiB"')
    until(lambda: "NOSPACE" in store.ctl("alarm", "list"), "the alarm is raised")
    assert "space exceeded" in store.ctl("put", "a", "1", check=False)
    status = store.status()
    assert status["errors"] == [f"memberID:{status['header']['member_id']} alarm:NOSPACE "]
    assert get(store, "/health") == NO_SPACE
    restart(usual)
    until(lambda: store.ctl("alarm", "list") == "", "the alarm has ended")
    assert get(store, "/health")[0] == 200


def test_the_status_shows_an_unfinished_import(start):
    store = start(Balsa)
    begun = probe(store.port(), "/etcd.v1.Import/Begin", {"revision": 1}, headers=JSON)
    assert "module etcd: an import is not complete" in warnings(store)
    assert [get(store, path)[0] for path in ("/health", "/readyz", "/livez")] == [503, 503, 200]
    assert probe(store.port(), "/etcd.v1.Import/Finish", begun, headers=JSON)
    assert "import" not in warnings(store)


@pytest.mark.long
def test_without_a_quota_the_size_in_use_follows_the_data(store, client):
    for _ in range(20):
        revision = client.Put(key=b"a", value=bytes(1_000_000)).header.revision
    until(lambda: in_use(store) > 20_000_000, "the values count")
    client.Compact(revision=revision)
    until(lambda: in_use(store) < 5_000_000, "the history does not count")


@pytest.mark.long
def test_a_node_without_a_leader_is_alive_but_not_healthy(start_store):
    store = start_store(size=3)
    store.kill(1)
    store.kill(2)
    alone = 503, '{"health":"false","reason":"RAFT NO LEADER"}\n'
    until(lambda: get(store, "/health") == alone, "it knows that it is alone")
    for path in "/readyz", "/readyz/linearizable_read":
        assert "[-]linearizable_read failed" in get(store, path)[1]
    for path in "/health?serializable=true", "/livez", "/readyz?exclude=linearizable_read":
        assert get(store, path)[0] == 200


@pytest.mark.long
def test_patroni_connects_under_a_name_with_a_dot(store):
    script = f"""if True:
        import socket
        resolve = socket.getaddrinfo
        socket.getaddrinfo = lambda _, *rest, **named: resolve("127.0.0.1", *rest, **named)
        from patroni.dcs import get_dcs
        settings = dict(scope="shop", name="first", ttl=30, loop_wait=10, retry_timeout=60)
        dcs = get_dcs(dict(settings, etcd3=dict(host="balsa.databases:{store.port()}")))
        assert dcs.attempt_to_acquire_leader()
    """
    run("/usr/bin/python3", "-c", script, env=environment(PYTHONPATH=tool("patroni", "packages")))
    assert store.ctl("get", "/service/shop/leader").split()[1] == "first"
