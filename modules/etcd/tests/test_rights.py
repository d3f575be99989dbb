"""Rights to keys, beside an etcd with the same roles."""

import http.client
import itertools
import json
import re
from base64 import b64encode

import pytest
from moving import copy, export
from rig import probe, request, until
from stores import BALSA, MODULE, ROOT, Balsa, Etcd, environment, run, user

pytestmark = pytest.mark.skipif("config.getoption('baseline')")

RIGHTS = ["readwrite a*", "readwrite b*", "readwrite k", "read r*", "write w*"]
PASSWORD = "a-long-password"
DENIED = "etcdserver: permission denied"


def text(key):
    return b64encode(key.encode()).decode()


class Caller:
    def __init__(self, store, name):
        self.port, self.headers = store.port(), {}
        login = self.call("auth/authenticate", name=name, password=PASSWORD)
        self.headers = {"authorization": login["token"]}

    def open(self, path, **fields):
        return request(self.port, f"/v3/{path}", fields, self.headers)

    def call(self, path, **fields):
        with self.open(path, **fields) as response:
            return json.loads(response.readline())


class Closed(Balsa):
    def wait_until_serving(self, node):
        self.running[node].until(lambda: self.are_ready([node]), "it is ready")


def settings():
    toml = f'config.rights = "root readwrite *, app {", app ".join(RIGHTS)}"\n'
    for name in "root", "app":
        toml += f"""
            {user(name, PASSWORD)}
            [[allow]]
            who = ["user:{name}"]
            call = ["*"]
            role = "{name}"
        """
    return toml


@pytest.fixture(scope="module")
def closed(tmp_path_factory):
    """The store, and its callers `root` and `app`."""
    with Closed(tmp_path_factory.mktemp("closed"), toml=settings()) as store:
        yield store, Caller(store, "root"), Caller(store, "app")


def close(etcd):
    """Returns its callers `root` and `app`."""
    for name in "root", "app":
        etcd.ctl("user", "add", f"{name}:{PASSWORD}")
        etcd.ctl("role", "add", name)
        etcd.ctl("user", "grant-role", name, name)
    for right in RIGHTS:
        etcd.ctl("role", "grant-permission", "app", *right.replace("*", " --prefix").split())
    etcd.ctl("auth", "enable")
    return Caller(etcd, "root"), Caller(etcd, "app")


def outcomes(root, app):
    def outcome(path, **fields):
        answer = app.call(path, **fields)
        reason = answer.get("result", {}).get("cancel_reason")
        return path, fields, answer.get("code"), answer.get("message"), reason

    spans = ["a", "c", "k", "r", "w", "ab", "ac", "ad", "a\0", "kl", "rs", "wx", "\0\0"]
    for keys, prev_kv in itertools.product(spans, [False, True]):
        span = {"key": text(keys[0]), "range_end": text(keys[1:])}
        yield outcome("kv/range", **span)
        yield outcome("kv/put", key=span["key"], prev_kv=prev_kv)
        yield outcome("kv/deleterange", **span, prev_kv=prev_kv)
        yield outcome("kv/txn", compare=[span])
        yield outcome("kv/txn", success=[{"request_range": span}])
        yield outcome("kv/txn", failure=[{"request_delete_range": span | {"prev_kv": prev_kv}}])
        if keys != "a\0":
            yield outcome("watch", create_request=span)
    for lease, key in enumerate(map(text, "ackrw"), 1):
        yield outcome("lease/grant", ID=lease, TTL=3600)
        yield outcome("lock/lock", name=key, lease=lease)
        yield outcome("election/leader", name=key)
        assert "header" in root.call("kv/put", key=key, lease=lease)
        yield outcome("kv/put", key=text("b"), lease=lease)
        yield outcome("lease/timetolive", ID=lease)
        yield outcome("lease/timetolive", ID=lease, keys=True)
        yield outcome("lease/revoke", ID=lease)


def test_balsa_refuses_the_calls_that_etcd_refuses(closed, etcd):
    expected = list(outcomes(*close(etcd)))
    assert {None, DENIED} <= {message for *_, message, _ in expected}
    assert list(outcomes(*closed[1:])) == expected
    # Of a watcher without an end, etcd 3.5.16 checks only the first key.
    endless = closed[2].call("watch", create_request={"key": text("a"), "range_end": text("\0")})
    assert DENIED in endless["result"]["cancel_reason"]


def test_etcdctl_keeps_to_the_keys_of_its_user(closed):
    store, login = closed[0], f"--user=app:{PASSWORD}"
    assert store.ctl(login, "lock", "a2", "echo", "held") == "held\n"
    assert DENIED in store.ctl(login, "get", "--prefix", "", check=False)
    assert DENIED in store.ctl(login, "watch", "w", check=False)
    assert json.loads(store.ctl(login, "endpoint", "health", "--write-out=json"))[0]["health"]


def test_the_query_for_large_transactions_needs_the_same_rights(closed):
    store, root, app = closed
    headers = app.headers | {"content-type": "application/json"}
    for name, status in ("r", 200), ("w", 403), ("c", 403):
        key = {"key": text(name)}
        root.call("kv/put", **key)
        read = [{"request_range": key}]
        nested = [{"request_txn": {"success": read}}]
        for txn in {"compare": [key]}, {"success": read}, {"failure": nested}:
            with request(store.port(), "/etcdserverpb.KV/ReadTxn", txn, headers) as answer:
                assert (answer.status, DENIED in answer.read().decode()) == (status, status == 403)


def test_an_import_and_an_export_need_rights_to_all_keys(start, etcd):
    store, back = start(Closed, toml=settings()), start(Etcd)
    env = environment(BALSA_ETCD_FROM_PASSWORD=PASSWORD, BALSA_ETCD_TO_PASSWORD=PASSWORD)
    etcd.ctl("put", "c", "secret", "--lease", etcd.ctl("lease", "grant", "3600").split()[1])
    assert "pass --to-user" in copy(etcd, store, check=False)
    assert "`role` with `readwrite *`" in copy(etcd, store, "--to-user=app", env=env, check=False)
    copy(etcd, store, "--to-user=root", env=env)
    assert DENIED in export(store, back, "--from-user=app", "--allow-open", env=env, check=False)
    assert back.ctl("get", "--prefix", "") == ""
    store.edit(lambda toml: toml.replace("app read r*", "app read *"))
    app = Caller(store, "app")
    until(lambda: "kvs" in app.call("kv/range", key=text("c")), "it may read all")
    export(store, back, "--from-user=app", "--allow-open", env=env)
    assert back.ctl("get", "c").split() == ["c", "secret"]


def test_a_contender_that_gives_up_leaves_the_queue(closed):
    store, root, app = closed
    name, queue = {"name": text("a1")}, {"key": text("a1/"), "range_end": text("a10")}
    root.call("lock/lock", **name, lease=root.call("lease/grant", TTL=3600)["ID"])
    name["lease"] = app.call("lease/grant", TTL=3600)["ID"]
    connection = http.client.HTTPConnection("127.0.0.1", store.port())
    connection.request("POST", "/v3/lock/lock", json.dumps(name), app.headers)
    until(lambda: root.call("kv/range", **queue)["count"] == "2", "the contender waits")
    connection.close()
    until(lambda: root.call("kv/range", **queue)["count"] == "1", "it has left")


def test_a_watcher_ends_when_the_settings_take_its_right(closed):
    store, root, app = closed
    key = {"key": text("r")}
    with app.open("watch", create_request=key) as stream:
        assert "canceled" not in json.loads(stream.readline())["result"]
        store.edit(lambda toml: toml.replace("app read r*", "other read r*"))
        until(lambda: app.call("kv/range", **key).get("message") == DENIED, "the right is gone")
        root.call("kv/put", **key)
        last = json.loads(stream.readline())["result"]
        assert last["canceled"] and DENIED in last["cancel_reason"] and "events" not in last
    store.edit(lambda toml: toml.replace("other read r*", "app read r*"))
    until(lambda: "header" in app.call("kv/range", **key), "the right is back")


def token(name):
    """Its headers, and its sections of balsa.toml, with a role of the same name."""
    new = json.loads(run(BALSA, "token", "new", name, "-o", "json"))
    toml = f"""
        [[token]]
        name = "{name}"
        hash = "{new["hash"]}"
        [[allow]]
        who = ["token:{name}"]
        call = ["*"]
        role = "{name}"
    """
    return {"authorization": f"Bearer {new['token']}"}, toml


def test_a_new_caller_gets_no_keys_while_its_rights_are_misspelt(start):
    root, root_toml = token("root")
    app, app_toml = token("app")
    store = start(Closed, toml=f"# rights{root_toml}")

    def reads(headers, key):
        return probe(store.port(), "/v3/kv/range", {"key": text(key)}, headers=headers)

    misspelt = 'config.rigths = "root readwrite *, app read a"'
    store.edit(lambda toml: toml.replace("# rights", misspelt) + app_toml)
    until(lambda: "refused" in store.operate("module", "history", "etcd"), "it is refused")
    assert reads(root, "secret")
    assert not reads(app, "secret")
    assert "new callers in [[allow]] are refused" in store.operate("status")
    store.edit(lambda toml: toml.replace("rigths", "rights"))
    until(lambda: reads(app, "a"), "the caller is admitted")
    assert not reads(app, "secret")


@pytest.mark.long
def test_a_check_accepts_the_example_of_the_manual_and_finds_a_typo(tmp_path):
    manual = (ROOT / "docs/operating/etcd.md").read_text()
    toml = re.search(r"## Rights to keys.*?```toml\n(.*?)```", manual, re.DOTALL)[1]
    toml = toml.replace("/usr/share/balsa/modules/etcd.wasm", str(MODULE))
    file = tmp_path / "balsa.toml"
    file.write_text(toml)
    run(BALSA, "config", "check", file)
    file.write_text(toml.replace("monitor read", "monitor raed"))
    assert "must be read, write or readwrite" in run(BALSA, "config", "check", file, check=False)
