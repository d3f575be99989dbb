"""Names and passwords, as in docs/operating/etcd.md#users-and-passwords."""

import asyncio
import json
import re

import aetcd
import grpc
import pytest
from client import Client
from rig import PATIENCE, request, until
from stores import BALSA, Balsa, Program, run, user

PASSWORD, KEY = "sésame, ouvre-toi ", {"key": "YQ=="}
ALL_KEYS = 'config.rights = "off"\n'
RULE = '\n[[allow]]\nwho = ["user:root", "token:ci"]\ncall = ["*"]\n'


def post(store, path, body, token=None, node=0):
    headers = {} if token is None else {"authorization": token}
    with request(store.port(node), f"/v3/{path}", body, headers) as response:
        # Only some builds of etcd repeat the message as `error`.
        return json.loads(response.read()) | {"status": response.status, "error": None}


def login(store, name="root", password=PASSWORD, **options):
    return post(store, "auth/authenticate", {"name": name, "password": password}, **options)


def test_clients_log_in_and_are_refused_as_by_etcd(start, etcd, tmp_path):
    store = start(Balsa, toml=ALL_KEYS)
    for name, password in ("root", PASSWORD), ("guest", "welcome"):
        etcd.ctl("user", "add", f"{name}:{password}")
    assert login(store) == login(etcd)
    etcd.ctl("auth", "enable")
    ci = json.loads(run(BALSA, "token", "new", "ci", "-o", "json"))
    users = user("root", PASSWORD) + user("guest", "welcome")
    store.edit(lambda text: f'{text}{users}{RULE}[[token]]\nname = "ci"\nhash = "{ci["hash"]}"')
    until(lambda: "token" in login(store), "the cluster is closed")

    def refusals(it):
        guest = login(it, "guest", "welcome")["token"]
        logins = [login(it, password=PASSWORD.strip()), login(it, "nobody"), login(it, "", "")]
        return logins + [post(it, "kv/put", KEY, token) for token in (None, "old.1", guest)]

    assert refusals(store) == refusals(etcd)
    answer = login(store, token="old.1")
    assert answer["header"]["member_id"]
    for token in answer["token"], f"Bearer {answer['token']}":
        assert post(store, "kv/put", KEY, token)["status"] == 200
    assert "at most 16384 bytes" in login(store, password="x" * 20_000)["message"]

    root = f"--user=root:{PASSWORD}"
    store.ctl(root, "put", "b", "first")
    assert "Status: true" in store.ctl(root, "auth", "status")
    assert "[[allow]]" in store.ctl(root, "auth", "disable", check=False)
    assert "held" in store.ctl(root, "lock", "door", "echo", "held")
    with Program(tmp_path / "watch", *store.etcdctl(root, "watch", "b", "--rev=1")) as watch:
        watch.prints("first")
    assert store.ctl(f"--user=ci:{ci['token']}", "get", "b") == "b\nfirst\n"
    assert login(store, "root", ci["token"])["status"] == 400

    async def read():
        options = {"username": "root", "password": PASSWORD, "timeout": PATIENCE}
        options["options"] = {"grpc.enable_http_proxy": 0}
        async with aetcd.Client("127.0.0.1", store.port(), **options) as client:
            return (await client.get(b"b")).value

    assert asyncio.run(read()) == b"first"

    assert "user:root" in store.operate("audit")
    assert "the name or the password is wrong" in store.running[0].output()
    secrets = [f"--regexp={it}" for it in (PASSWORD.strip(), answer["token"][6:], ci["token"])]
    assert run("grep", "-rlF", *secrets, store.directory, check=False) == ""


def test_a_token_works_everywhere_until_its_password_changes(start):
    old, new = user("root", PASSWORD), user("root", "another")
    store = start(Balsa, size=3, toml=ALL_KEYS)
    store.edit(lambda text: text + RULE + old)
    token = until(lambda: login(store).get("token"), "the user exists")
    assert post(store, "kv/put", KEY, token, node=1)["status"] == 200
    stored = re.search("[0-9a-f]{64}", old)[0]
    assert post(store, "kv/put", KEY, f"balsa_{stored}")["status"] == 401

    restarted = 1 if leads(store, token, 2) else 2
    store.kill(restarted)
    store.launch(restarted)
    store.wait_until_serving(restarted, headers={"authorization": token})

    with Client(store, restarted) as client:
        watch = client.stream("Watch", [("token", token)])
        watch.send(create_request={"key": b"a"})
        assert watch.read().created
        store.edit(lambda text: text + new)
        second = until(lambda: login(store, password="another").get("token"), "it has two")
        assert login(store)["token"] == token != second
        store.edit(lambda text: text.replace(old, ""))
        with pytest.raises(grpc.RpcError) as ended:
            watch.read()
    assert ended.value.details() == "etcdserver: invalid auth token"
    assert login(store)["status"] == 400
    assert [post(store, "kv/put", KEY, it)["status"] for it in (token, second)] == [401, 200]

    # A broken section revokes its user, and the error does not repeat it.
    store.edit(lambda text: text + f'password = "{PASSWORD}"')
    until(lambda: post(store, "kv/range", KEY, second)["status"] == 401, "the user is gone")
    assert all(PASSWORD not in node.output() for node in store.running.values())


def test_a_live_query_takes_the_token_where_its_service_does(start):
    store = start(Balsa, toml=ALL_KEYS)
    store.edit(lambda text: text + RULE + user("root", PASSWORD))
    token = until(lambda: login(store).get("token"), "the user exists")
    body = {"queries": [{"method": "/etcdserverpb.KV/Range", "request": "CgFh"}]}
    for name in "token", "authorization":
        headers = {name: token, "content-type": "application/json"}
        with request(store.port(), "/balsa.live.v1.Live/Watch", body, headers) as response:
            assert response.status == 200
            assert "response" in json.loads(response.readline())["result"]["updates"][0]


def leads(store, token, node):
    status = post(store, "maintenance/status", {}, token, node)
    return status.get("leader") == status["header"]["member_id"]


def test_mistakes_are_named_without_the_password(tmp_path):
    for text, cause in ("\n", "is empty"), ("a\nb\n", "one line"), ("é" * 5000, "1024 bytes"):
        assert cause in run(BALSA, "user", "hash", "ann", input=text, check=False)
    file = tmp_path / "balsa.toml"
    for line in 'hash = "271828"', "hash = 271828", 'password = "271828"':
        file.write_text(f'[[user]]\nname = "ann"\n{line}')
        error = run(BALSA, "config", "check", file, check=False)
        assert "hash" in error and "271828" not in error
    node = '[node]\nclient_addr = "0.0.0.0:6000"\nadvertise_client_addr = "localhost:6000"\n'
    file.write_text(f'{node}[tls]\nclients = "off"\n{user("ci", PASSWORD)}{RULE}')
    said = run(BALSA, "config", "check", file)
    for text in "such [[user]]", "such [[token]]", "names user:ci", "may see users' passwords":
        assert text in said
