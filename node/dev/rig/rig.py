"""Starts, waits for, kills, restarts and stops real nodes, for tests and benchmarks in Python.

`Nodes` is a cluster whose command lines come from a subclass. `Supervisor` is enough for code that
only needs `balsa up` or `balsa dev` to run. Every wait has a deadline, and raises `Failure`.

Tests import this module through `pythonpath` in their pytest.ini, and the benchmarks through a link
beside their scripts.
"""

import contextlib
import http.client
import json
import os
import random
import signal
import socket
import ssl
import subprocess
import time
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, TypeVar

LOOPBACK = "127.0.0.1"
# Seconds after which a wait fails. Other tests may be using all processors.
PATIENCE = 300
# Seconds between two tries of a long wait. Code that times a wait needs a shorter pause.
LONGEST_PAUSE = 0.5
# The tests in node/tests/cluster reserve ports in blocks of the same size.
PORT_BLOCK = 20
# `balsa up --port N` uses ports from N up to, but not including, N plus this number.
UP_PORTS = 300

T = TypeVar("T")
Command = Sequence[str | Path]


class Failure(Exception):
    """A run cannot go on, for example because a node has died."""


class Timeout(Failure):
    """A wait has reached its deadline."""


def tries(
    what: str, seconds: float = PATIENCE, longest_pause: float = LONGEST_PAUSE
) -> Iterator[None]:
    """For a loop that waits for `what`. The pauses between the tries grow."""
    deadline = time.monotonic() + seconds
    pause = 0.02
    while True:
        yield
        if time.monotonic() > deadline:
            raise Timeout(f"waited {seconds} s in vain: {what}")
        time.sleep(pause)
        pause = min(pause * 1.2, longest_pause)


def until(
    condition: Callable[[], T],
    what: str,
    seconds: float = PATIENCE,
    longest_pause: float = LONGEST_PAUSE,
) -> T:
    """Waits until `condition` returns something true, and returns that."""
    results = (condition() for _ in tries(what, seconds, longest_pause))
    return next(result for result in results if result)


@contextlib.contextmanager
def free_ports(count: int = PORT_BLOCK) -> Iterator[int]:
    """The first of `count` free ports, which lie below the ports of outgoing connections.

    During `with`, a UDP socket on the first port of each block keeps other tests away.
    """
    candidates = range(10_000, 30_000 - count + 1, PORT_BLOCK)
    for first in random.sample(candidates, len(candidates)):
        ports = range(first, first + count)
        with contextlib.ExitStack() as reservations:
            try:
                for port in ports[::PORT_BLOCK]:
                    reservation = reservations.enter_context(socket.socket(type=socket.SOCK_DGRAM))
                    reservation.bind((LOOPBACK, port))
                for port in ports:
                    socket.create_server((LOOPBACK, port)).close()
            except OSError:
                continue
            yield first
            return
    raise Failure("no ports are free")


def client_ports(first: int, count: int = 3) -> list[int]:
    """The client port of each node, as `balsa up` assigns them."""
    return [first + 100 * node for node in range(count)]


def probe_port(client_port: int) -> int:
    """The port of a node's probes and metrics, as `balsa up` assigns it."""
    return client_port + 80


def request(
    port: int,
    path: str,
    body: object = None,
    headers: Mapping[str, str] | None = None,
    tls: ssl.SSLContext | None = None,
    timeout: float = PATIENCE,
    address: str = LOOPBACK,
) -> http.client.HTTPResponse:
    """The response to a GET, or to a POST of `body`: bytes, or a value for JSON."""
    connection: http.client.HTTPConnection
    if tls:
        connection = http.client.HTTPSConnection(address, port, timeout=timeout, context=tls)
    else:
        connection = http.client.HTTPConnection(address, port, timeout=timeout)
    data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
    connection.request("GET" if body is None else "POST", path, data, headers or {})
    return connection.getresponse()


def probe(port: int, path: str, body: object = None, **options: Any) -> bytes:
    """The body of the response to a `request` that succeeds, and otherwise no bytes."""
    with (
        contextlib.suppress(OSError, http.client.HTTPException),
        request(port, path, body, timeout=10, **options) as response,
    ):
        if response.status < 300:
            return response.read()
    return b""


class Program(subprocess.Popen[bytes]):
    """Runs in the background with its output in a file, and is killed at the end of `with`."""

    def __init__(self, log: Path, *command: str | Path, **options: Any) -> None:
        self.log = log
        options |= {"stdin": subprocess.PIPE, "bufsize": 0}
        with log.open("a") as file:
            super().__init__(list(map(str, command)), stdout=file, stderr=file, **options)

    def output(self) -> str:
        return self.log.read_text(errors="replace")

    def check_running(self) -> None:
        if (status := self.poll()) is not None:
            tail = self.output()[-4000:]
            raise Failure(f"a program has ended with status {status}; {self.log} ends in:\n{tail}")

    def until(
        self, condition: Callable[[], T], what: str, longest_pause: float = LONGEST_PAUSE
    ) -> T:
        """Like the function `until`, but fails at once if the program ends."""

        def holds() -> T:
            has_ended = self.poll() is not None
            result = condition()
            if has_ended and not result:
                self.check_running()
            return result

        return until(holds, f"{what}; see {self.log}", longest_pause=longest_pause)

    def prints(self, text: str) -> None:
        self.until(lambda: text in self.output(), f"the program prints {text!r}")

    def __exit__(self, *error: Any) -> None:
        self.kill()
        super().__exit__(*error)


class Supervisor(Program):
    """`balsa up` or `balsa dev`, which gets time to stop its nodes at the end of `with`."""

    def __exit__(self, *error: Any) -> None:
        try:
            self.terminate()
            self.wait(PATIENCE)
        finally:
            super().__exit__(*error)


class Nodes:
    """A cluster whose nodes are numbered from 0. The owner must call `stop` in the end."""

    patience: float = PATIENCE
    longest_pause = LONGEST_PAUSE
    # A line in the metrics of the leader.
    leader_metric = 'balsa_raft_role{role="leader"} 1'

    def __init__(self, logs: Path, clients: list[int]) -> None:
        """`logs` is a directory, and `clients` has the client port of each node."""
        super().__init__()
        self.logs = logs
        self.nodes = range(len(clients))
        self.addresses = [LOOPBACK for _ in clients]
        self.clients = clients
        self.probes = [probe_port(port) for port in clients]
        self.env = dict(os.environ)
        self.running: dict[int, Program] = {}

    def commands(self) -> Sequence[Command]:
        """The command line of each node, or a single one that runs all nodes."""
        raise NotImplementedError

    def log(self, node: int) -> Path:
        return self.logs / f"balsa-{node}.log"

    def endpoints(self, nodes: Iterable[int] | None = None) -> str:
        """The value of `--endpoints` for these nodes, or for all."""
        nodes = self.nodes if nodes is None else nodes
        return ",".join(f"{self.addresses[node]}:{self.clients[node]}" for node in nodes)

    def launch(self, node: int) -> None:
        """Starts a node unless it runs, and does not wait for it."""
        if node not in self.running:
            self.running[node] = Program(self.log(node), *self.commands()[node], env=self.env)

    def start(self) -> None:
        """Starts the nodes that do not run, and waits until all are ready."""
        for node in range(len(self.commands())):
            self.launch(node)
        self.wait_ready()

    def kill(self, node: int = 0, how: signal.Signals = signal.SIGKILL) -> None:
        """Ends a node if it runs, and waits until it is gone. `launch` or `start` restarts it."""
        if program := self.running.pop(node, None):
            with program:
                program.send_signal(how)
                program.wait()

    def stop(self, how: signal.Signals = signal.SIGTERM) -> None:
        """Ends all nodes at the same time, and waits until they are gone."""
        for program in self.running.values():
            program.send_signal(how)
        while self.running:
            with self.running.popitem()[1] as program:
                program.wait()

    def check_running(self) -> None:
        """Fails if a node has ended by itself."""
        for program in list(self.running.values()):
            program.check_running()

    def wait(self, what: str, condition: Callable[[], T]) -> T:
        """Like the function `until`, but fails at once if a node ends by itself."""

        def holds() -> T:
            self.check_running()
            return condition()

        return until(holds, what, self.patience, self.longest_pause)

    def ask(self, node: int, path: str) -> str:
        """A node's answer to a probe, which is empty unless the probe succeeds."""
        return probe(self.probes[node], path, address=self.addresses[node]).decode()

    def are_ready(self, nodes: Iterable[int]) -> bool:
        return all(self.ask(node, "/readyz") for node in nodes)

    def wait_ready(self) -> None:
        self.wait(f"the nodes at {self.endpoints()} are ready", lambda: self.are_ready(self.nodes))

    def leads(self, node: int) -> bool:
        return self.leader_metric in self.ask(node, "/metrics")

    def leader(self) -> int:
        """Waits until a node says that it leads, and returns its number."""

        def first_leader() -> list[int]:
            return next(([node] for node in self.nodes if self.leads(node)), [])

        return self.wait(f"a node at {self.endpoints()} leads", first_leader)[0]
