"""Clusters on loopback that serve etcd's API: Balsa with the module, and etcd itself."""

import contextlib
import json
import os
import shutil
import signal
import ssl
import subprocess
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

import pytest
import rig
from rig import PATIENCE, free_ports, probe, until

ROOT = Path(__file__).resolve().parents[3]
TOOLS = ROOT / "target/etcd"
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
BALSA = Path(os.environ.get("BALSA_BINARY") or TARGET / "debug/balsa").resolve()
MODULE = Path(os.environ.get("BALSA_MODULES_DIR", TARGET / "wasm/wasm32-wasip1/wasm"), "etcd.wasm")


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


class Program(rig.Program):
    """A program in the background, which by default has only the variables of `environment`."""

    def __init__(self, log, *command, env=None, **options):
        super().__init__(log, *command, env=env or environment(), **options)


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


class Store(rig.Nodes, contextlib.ExitStack):
    """Up to five nodes, which run during `with`. Each has four ports: for clients, for peers, for
    probes, and one for tests."""

    def __init__(self, directory, size=1, tls=None):
        reservation = contextlib.ExitStack()
        self.first_port = reservation.enter_context(free_ports())
        super().__init__(directory, [self.port(node) for node in range(size)])
        self.push(reservation)
        self.callback(self.stop, signal.SIGKILL)

        self.directory = directory
        self.probes = [port + 2 for port in self.clients]
        self.env = environment(BALSA_TEST_COMPILED=TARGET / "tmp/compiled")
        self.tls = tls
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

    def commands(self):
        return [self.command(node) for node in self.nodes]

    def log(self, node):
        return self.directory / f"{node}.log"

    def wait_ready(self):
        for node in self.nodes:
            self.wait_until_serving(node)

    def wait_until_serving(self, node, **options):
        read = self.port(node), "/v3/kv/range", {"key": "AA=="}
        options["tls"] = self.context
        self.running[node].until(lambda: probe(*read, **options), "the node serves")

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
            if "[[allow]]" not in toml:
                text += '[[allow]]\nwho = ["*"]\ncall = ["*"]\n'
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
        self.wait("the nodes are ready", lambda: self.are_ready(self.nodes))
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
