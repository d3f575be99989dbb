"""Clients of the warehouse. They never repeat a call, so they see each error of the cluster."""

import contextlib
import http.client
import itertools
import json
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
    """One connection to one node."""

    def __init__(self, port: int) -> None:
        self.connection = http.client.HTTPConnection(LOOPBACK, port, timeout=PATIENCE)

    def close(self) -> None:
        self.connection.close()

    def call(self, method: str, request: Message) -> Message:
        path = f"/warehouse.v1.Warehouse/{method}"
        headers = {"content-type": "application/json"}
        try:
            self.connection.request("POST", path, json.dumps(request).encode(), headers)
            response = self.connection.getresponse()
            body = response.read()
        except (OSError, http.client.HTTPException) as error:
            self.close()
            raise Failure(f"{method} has no response: {error!r}") from error

        if response.status != 200:
            raise Failure(f"{method} has failed: {body.decode()}")
        return dict(json.loads(body))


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
