"""Clients of the warehouse. They never repeat a call, so they see each error of the cluster."""

import contextlib
import io
import itertools
import json
import socket
import threading
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from typing import NamedTuple

from rig import LOOPBACK, PATIENCE, Failure, until

from .rows import Message, Rows, barcode, sku

CLIENTS = 12
# Of `Traffic.visit`, at most.
CALLS_OF_A_VISIT = 5


class Client:
    """Calls one node in JSON over HTTP/1.1. `http.client` would take half a core from the nodes."""

    def __init__(self, port: int) -> None:
        self.port = port
        self.stream: io.BufferedRWPair | None = None

    def close(self) -> None:
        if self.stream:
            self.stream.close()
            self.stream = None

    def call(self, method: str, request: Message) -> Message:
        try:
            status, body = self.post(f"/warehouse.v1.Warehouse/{method}", json.dumps(request))
        except OSError as error:
            self.close()
            raise Failure(f"{method} has no response: {error!r}") from error

        if status != 200:
            raise Failure(f"{method} has failed: {body.decode()}")
        return dict(json.loads(body))

    def post(self, path: str, body: str) -> tuple[int, bytes]:
        if not self.stream:
            # The socket stays open until its stream is closed.
            with socket.create_connection((LOOPBACK, self.port), PATIENCE) as connection:
                self.stream = connection.makefile("rwb")
        head = f"host: {LOOPBACK}\r\ncontent-type: application/json\r\ncontent-length: {len(body)}"
        self.stream.write(f"POST {path} HTTP/1.1\r\n{head}\r\n\r\n{body}".encode())
        self.stream.flush()

        lines = []
        while (line := self.stream.readline()) != b"\r\n":
            if not line:
                raise ConnectionError("the node has closed the connection")
            lines.append(line.rstrip())
        headers = dict(line.split(b": ", 1) for line in lines[1:])
        response = self.stream.read(int(headers[b"content-length"]))

        # A node ends each connection at a certain age.
        if headers.get(b"connection") == b"close":
            self.close()
        return int(lines[0].split()[1]), response


def open_warehouse(port: int, rows: Rows) -> None:
    """Loads the rows, and makes the only call of each rare method."""
    with contextlib.closing(Client(port)) as client:
        for batch in rows.batches():
            client.call("Load", batch)
        client.call("WriteOff", {"sku": sku(3), "quantity": 4})
        client.call("Reprice", {"supplier": "supplier-1", "percent": 105})
        client.call("Report", {"name": "supplier-2"})


class Answer(NamedTuple):
    # By `time.monotonic`.
    sent: float
    received: float


class Traffic:
    """Visits of customers, spread over all nodes."""

    def __init__(self, ports: Sequence[int], rows: Rows, calls_per_second: int) -> None:
        self.ports = ports
        self.rows = rows
        self.pause = CLIENTS * CALLS_OF_A_VISIT / calls_per_second
        self.numbers = itertools.count()
        self.answers: list[Answer] = []
        self.errors: list[str] = []

    @contextlib.contextmanager
    def running(self, visits: int = CLIENTS) -> Iterator[None]:
        """`with` begins after about this many visits. After its end, no call is in flight."""
        self.answers = []
        is_over = threading.Event()
        with ThreadPoolExecutor(CLIENTS) as pool:
            clients = [pool.submit(self.serve, client, is_over) for client in range(CLIENTS)]
            try:
                calls = visits * CALLS_OF_A_VISIT
                until(lambda: len(self.answers) >= calls or self.errors, "the traffic begins")
                yield
            finally:
                is_over.set()
            for client in clients:
                client.result()

    def serve(self, number: int, is_over: threading.Event) -> None:
        """Makes one visit after the other. A client that is late does not catch up."""
        with contextlib.closing(Client(self.ports[number % len(self.ports)])) as client:
            due = time.monotonic() + self.pause * number / CLIENTS
            while not is_over.wait(due - time.monotonic()):
                try:
                    self.visit(client, next(self.numbers))
                except Failure as error:
                    self.errors.append(str(error))
                due = max(due + self.pause, time.monotonic())

    def visit(self, client: Client, number: int) -> None:
        def call(method: str, request: Message) -> Message:
            sent = time.monotonic()
            response = client.call(method, request)
            self.answers.append(Answer(sent, time.monotonic()))
            return response

        article = self.rows.scattered(number)
        call("Scan", {"name": barcode(article)})
        order = call("Reserve", self.rows.order(number))
        if self.rows.is_shipped(number):
            call("Ship", order)
        call("Latest", {"name": self.rows.customer(number)})
        call("Receive", {"sku": sku(article), "quantity": 3})

    def latencies_ms(self, begin: float, end: float) -> list[float]:
        """Of the calls that were in flight at some time between these two."""
        during = (call for call in self.answers if call.received >= begin and call.sent <= end)
        return [(call.received - call.sent) * 1000 for call in during]
