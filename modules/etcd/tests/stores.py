"""Clusters on loopback that serve etcd's API: Balsa with the module, and etcd itself."""

import contextlib
import http.client
import json
import os
import random
import shutil
import socket
import ssl
import subprocess
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

ROOT = Path(__file__).resolve().parents[3]
TOOLS = ROOT / "target/etcd"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
BALSA = Path(os.environ.get("BALSA_BINARY") or TARGET / "debug/balsa").resolve()
MODULE = Path(os.environ.get("BALSA_MODULES_DIR", TARGET / "wasm/wasm32-wasip1/wasm"), "etcd.wasm")
# Seconds after which any wait fails. Other tests may be using all processors.
PATIENCE = 300


def tool(part, path):
    """A file that `install` has unpacked."""
    if not (TOOLS / part / "ready").exists():
        pytest.skip(f"without target/etcd/{part}")
    return TOOLS / part / path


def environment(**more):
    """For other programs, without variables that would point them to other servers."""
    kept = {name: os.environ[name] for name in ("PATH", "HOME", "TMPDIR") if name in os.environ}
    return kept | {name: str(value) for name, value in more.items()}


def run(*command, check=True, input="", timeout=PATIENCE, env=None, **options):
    """The output of a program. With `check=False` it must fail, and this is its error."""
    ran = subprocess.run(
        list(map(str, command)),
        input=input,
        timeout=timeout,
        env=env or environment(),
        capture_output=True,
        text=True,
        **options,
    )
    assert (ran.returncode == 0) == check, f"{command}:\n{ran.stdout[-4000:]}{ran.stderr[-4000:]}"
    return ran.stdout if check else ran.stderr


def user(name, password):
    """Its section of balsa.toml."""
    return run(BALSA, "user", "hash", name, input=f"{password}\n")


def until(condition, what, seconds=PATIENCE):
    """Waits until `condition` returns something true, and returns that."""
    deadline, pause = time.monotonic() + seconds, 0.02
    while not (result := condition()):
        if time.monotonic() > deadline:
            raise TimeoutError(f"waited {seconds} s until {what}")
        time.sleep(pause)
        pause = min(pause * 1.2, 0.5)
    return result


class Program(subprocess.Popen):
    """Runs in the background with its output in a file, and is killed at the end of `with`."""

    def __init__(self, log, *command, env=None, **options):
        self.log = log
        options |= {"env": env or environment(), "stdin": subprocess.PIPE, "bufsize": 0}
        with log.open("a") as file:
            super().__init__(list(map(str, command)), stdout=file, stderr=file, **options)

    def output(self):
        return self.log.read_text(errors="replace")

    def until(self, condition, what):
        """Like `until`, but fails at once if the program ends."""

        def holds():
            has_ended = self.poll() is not None
            result = condition()
            assert result or not has_ended, f"{self.args[0]} ended:\n{self.output()[-4000:]}"
            return result

        return until(holds, f"{what}; see {self.log}")

    def prints(self, text):
        self.until(lambda: text in self.output(), f"the program prints {text!r}")

    def __exit__(self, *error):
        self.kill()
        super().__exit__(*error)


@contextlib.contextmanager
def free_ports():
    """The first of 20 ports. As in node/tests/cluster, its UDP port reserves them."""
    for first in random.sample(range(10_000, 30_000, 20), 1000):
        with socket.socket(type=socket.SOCK_DGRAM) as reservation:
            try:
                reservation.bind(("127.0.0.1", first))
                for port in range(first, first + 20):
                    socket.create_server(("127.0.0.1", port)).close()
            except OSError:
                continue
            yield first
            return
    raise OSError("no ports are free")


def request(port, path, body=None, headers=None, tls=None, timeout=PATIENCE):
    """The response to a GET, or to a POST of `body`: bytes, or a value for JSON."""
    if tls:
        connection = http.client.HTTPSConnection("127.0.0.1", port, timeout=timeout, context=tls)
    else:
        connection = http.client.HTTPConnection("127.0.0.1", port, timeout=timeout)
    data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
    connection.request("GET" if body is None else "POST", path, data, headers or {})
    return connection.getresponse()


def probe(port, path, body=None, **options):
    """The body of the response if that is a success, and otherwise nothing."""
    with (
        contextlib.suppress(OSError, http.client.HTTPException),
        request(port, path, body, timeout=10, **options) as response,
    ):
        if response.status < 300:
            return response.read()
    return b""


class Tls(NamedTuple):
    """The files of a client port, and those of a client."""

    ca: Path
    cert: Path
    key: Path
    client_cert: Path
    client_key: Path
    tls12_suites: Sequence[str] = ()

    def context(self):
        context = ssl.create_default_context(cafile=self.ca)
        context.load_cert_chain(self.client_cert, self.client_key)
        return context


class Store(contextlib.ExitStack):
    """Up to five nodes, which run during `with`. Each has four ports: for clients, for peers, for
    probes, and one for tests."""

    def __init__(self, directory, size=1, tls=None):
        super().__init__()
        self.directory, self.nodes, self.tls = directory, range(size), tls
        self.first_port = self.enter_context(free_ports())
        self.running = {}
        self.context = tls and tls.context()

    def __enter__(self):
        try:
            self.create()
        except BaseException:
            self.close()
            raise
        return self

    def create(self):
        self.start()

    def port(self, node=0):
        return self.first_port + 4 * node

    def address(self, node=0):
        return f"127.0.0.1:{self.port(node)}"

    def url(self, node=0):
        return f"{'https' if self.tls else 'http'}://{self.address(node)}"

    def launch(self, node):
        if node not in self.running:
            env = environment(BALSA_TEST_COMPILED=TARGET / "tmp/compiled")
            program = Program(self.directory / f"{node}.log", *self.command(node), env=env)
            self.running[node] = self.enter_context(program)

    def start(self):
        """Starts the nodes that do not run, and waits until all serve."""
        for node in self.nodes:
            self.launch(node)
        for node in self.nodes:
            self.wait_until_serving(node)

    def wait_until_serving(self, node, **options):
        read = self.port(node), "/v3/kv/range", {"key": "AA=="}
        options["tls"] = self.context
        self.running[node].until(lambda: probe(*read, **options), "the node serves")

    def kill(self, node=0):
        if process := self.running.pop(node, None):
            process.kill()
            process.wait()

    def status(self, node=0):
        """Empty if the node does not answer."""
        answer = probe(self.port(node), "/v3/maintenance/status", {}, tls=self.context)
        return json.loads(answer or "{}")

    def leader(self):
        """Waits until the running nodes agree that one of them leads, and returns its number."""

        def leading():
            statuses = {node: self.status(node) for node in list(self.running)}
            named = {status.get("leader") for status in statuses.values()}
            return [
                n for n, own in statuses.items() if own and named == {own["header"]["member_id"]}
            ]

        return until(leading, "a node leads")[0]

    def etcdctl(self, *arguments, node=0):
        """A command line."""
        flags = [f"--endpoints={self.url(node)}", "--dial-timeout=1m", "--command-timeout=2m"]
        if tls := self.tls:
            flags += [f"--cacert={tls.ca}", f"--cert={tls.client_cert}", f"--key={tls.client_key}"]
        return [tool("etcd", "bin/etcdctl"), *flags, *arguments]

    def ctl(self, *arguments, node=0, **options):
        return run(*self.etcdctl(*arguments, node=node), **options)


class Balsa(Store):
    """`toml` is appended to balsa.toml, right after the keys of [[module]]."""

    module = "etcd", MODULE

    def __init__(self, directory, size=1, tls=None, toml=""):
        super().__init__(directory, size, tls)
        name, path = self.module
        text = f"""
            [cluster]
            replicas = {size}
            [node]
            data_dir = "{{ordinal}}"
            client_addr = "127.0.0.1:{{{self.first_port} + 4 * ordinal}}"
            peer_addr = "127.0.0.1:{{{self.first_port + 1} + 4 * ordinal}}"
            http_addr = "127.0.0.1:{{{self.first_port + 2} + 4 * ordinal}}"
            [[module]]
            name = "{name}"
            path = "{path}"
            {toml}
        """
        if tls:
            text += f"""
                [tls]
                clients = "required"
                clients_ca = "{tls.ca}"
                clients_cert = "{tls.cert}"
                clients_key = "{tls.key}"
                clients_tls12_suites = {list(tls.tls12_suites)}
            """
        (directory / "balsa.toml").write_text(text)

    def command(self, node):
        return BALSA, "serve", "--config", self.directory / "balsa.toml", f"--name=balsa-{node}"

    def edit(self, change):
        """Replaces balsa.toml with what `change` makes of its text."""
        file, new = self.directory / "balsa.toml", self.directory / "new.toml"
        new.write_text(change(file.read_text()))
        new.replace(file)

    def operate(self, *arguments):
        return run(BALSA, "--socket", self.directory / "0/balsa.sock", "--timeout=5m", *arguments)


class ReusableBalsa(Balsa):
    """Can be emptied without compiling the module again, by dropping and pushing it. For that it
    must not be in balsa.toml, which names the smallest module instead."""

    module = "counter", MODULE.with_name("counter.wasm")

    def create(self):
        for node in self.nodes:
            self.launch(node)
        for node, process in self.running.items():
            process.until(lambda n=node: probe(self.port(n) + 2, "/readyz"), "the node is ready")
        self.operate("module", "push", MODULE)
        self.start()

    def empty(self):
        self.start()
        self.operate("module", "drop", "etcd", "--yes")
        self.create()


class Etcd(Store):
    def __init__(self, directory, size=1, tls=None, flags=()):
        super().__init__(directory, size, tls)
        self.flags = list(flags)
        if tls:
            self.flags += ["--client-cert-auth", f"--trusted-ca-file={tls.ca}"]
            self.flags += [f"--cert-file={tls.cert}", f"--key-file={tls.key}"]
            if tls.tls12_suites:
                self.flags += ["--cipher-suites=" + ",".join(tls.tls12_suites)]

    def command(self, node):
        peers = [f"http://127.0.0.1:{self.port(each) + 1}" for each in self.nodes]
        return (
            tool("etcd", "bin/etcd"),
            f"--name=etcd-{node}",
            f"--data-dir={self.directory}/{node}",
            f"--listen-client-urls={self.url(node)}",
            f"--advertise-client-urls={self.url(node)}",
            f"--listen-peer-urls={peers[node]}",
            f"--initial-advertise-peer-urls={peers[node]}",
            "--initial-cluster=" + ",".join(f"etcd-{n}={peer}" for n, peer in enumerate(peers)),
            *self.flags,
        )

    def empty(self):
        for node in self.nodes:
            self.kill(node)
            shutil.rmtree(self.directory / str(node))
        self.start()
