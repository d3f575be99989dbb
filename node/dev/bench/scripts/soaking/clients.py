"""Clients that retry until they are answered, so that their results can be checked exactly.

Their work is numbered *orders*. Each is a transfer, an effect and a watched put.
"""

import base64
import contextlib
import http.client
import http.server
import itertools
import json
import random
import subprocess
import threading
import time
import uuid
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from benchmarks.clusters import NODES
from benchmarks.report import Figures
from rig import Failure

from .nodes import PATIENCE_SECONDS, Nodes

CLIENTS = 16
PAUSE_SECONDS = 0.25
# Nodes keep an idempotency key for two minutes.
RETRY_SECONDS = 110


def encoded(text: str) -> str:
    return base64.b64encode(text.encode()).decode()


class Sink(http.server.ThreadingHTTPServer):
    """The target of the effects."""

    request_queue_size = 128

    def __init__(self, stack: contextlib.ExitStack, port: int) -> None:
        super().__init__(("127.0.0.1", port), Delivery)
        # Orders, by the idempotency key of their effect.
        self.orders: dict[str, int] = {}
        threading.Thread(target=self.serve_forever, daemon=True).start()
        stack.callback(self.shutdown)


class Delivery(http.server.BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: Sink

    def handle(self) -> None:
        with contextlib.suppress(ConnectionError):
            super().handle()

    def do_POST(self) -> None:
        length = int(self.headers["content-length"])
        if len(body := self.rfile.read(length)) == length:
            self.server.orders[self.headers["idempotency-key"]] = int(body)
            self.send_response_only(204)
            self.end_headers()


class Clients:
    def __init__(self, stack: contextlib.ExitStack, nodes: Nodes, sink: Sink) -> None:
        self.nodes, self.sink, self.numbers = nodes, sink, itertools.count()
        # What `balsa watch` must print for each finished order, after its log index.
        self.changes: list[tuple[int, str]] = []
        for name in ("payer", "payee"):
            account = {"name": name, "unit": "cent", "limits": {"least": -(10**15)}}
            self.call("ledger.v1.Ledger/OpenAccount", account)
        self.call("kvstore.v1.KvStore/KeepHistory", {"changes": 50_000})
        index = self.call("kvstore.v1.KvStore/Put", {"key": encoded("start")})["modIndex"]
        watch = ["balsa", "watch", "orders/", f"--after={index}", f"--timeout={PATIENCE_SECONDS}s"]
        self.watchers = {}
        for node in NODES:
            path = nodes.data / f"watcher-{node}"
            command = nodes.command(*watch, on=[*NODES[node:], *NODES[:node]])
            with path.open("w") as out, (nodes.logs / "watchers.log").open("a") as log:
                watcher = stack.enter_context(subprocess.Popen(command, stdout=out, stderr=log))
            stack.callback(watcher.kill)
            self.watchers[path] = watcher

    def call(self, method: str, request: Figures) -> Figures:
        """Each attempt has a new connection, to any node."""
        headers = {"content-type": "application/json", "idempotency-key": str(uuid.uuid4())}
        deadline = time.monotonic() + RETRY_SECONDS
        while time.monotonic() < deadline:
            port = random.choice(self.nodes.clients)
            connection = http.client.HTTPConnection("127.0.0.1", port, timeout=10)
            try:
                connection.request("POST", f"/{method}", json.dumps(request), headers)
                reply = connection.getresponse()
                answer = reply.read().decode()
                if reply.status == 200:
                    return dict(json.loads(answer))
                if reply.status < 500 and reply.status not in (409, 429):
                    break
            except (OSError, http.client.HTTPException) as error:
                answer = repr(error)
            finally:
                connection.close()
            time.sleep(PAUSE_SECONDS)
        raise Failure(f"{method} failed: {answer}")

    def order(self, number: int) -> None:
        amounts = {"payer": -number - 1, "payee": number + 1}
        postings = [{"account": name, "amount": amount} for name, amount in amounts.items()]
        self.call("ledger.v1.Ledger/Transfer", {"postings": postings})
        key = f"orders/{number % 1000}"
        entry = {"key": encoded(key), "value": encoded(str(number))}
        self.call("relay.v1.Relay/Send", entry)
        index = self.call("kvstore.v1.KvStore/Put", entry)["modIndex"]
        self.changes.append((int(index), f"put\t{key}\t{number}"))

    @contextlib.contextmanager
    def ordering(self) -> Iterator[None]:
        """Sends orders meanwhile, and finishes all that have begun."""
        stop = threading.Event()

        def work() -> None:
            while not stop.wait(PAUSE_SECONDS):
                self.order(next(self.numbers))

        with ThreadPoolExecutor(CLIENTS) as pool:
            workers = [pool.submit(work) for _ in range(CLIENTS)]
            try:
                yield
            finally:
                stop.set()
        for worker in workers:
            worker.result()

    def check_books(self) -> None:
        orders = len(self.changes)
        total = orders * (orders + 1) // 2
        for name, balance in [("payer", -total), ("payee", total)]:
            account = self.call("ledger.v1.Ledger/GetBalance", {"name": name})["account"]
            if (int(account["postings"]), int(account["balance"])) != (orders, balance):
                raise Failure(f"{orders} transfers of {total} cents in all have left {account}")

    def check_effects(self) -> None:
        def handled() -> int:
            return int(self.call("relay.v1.Relay/Answered", {})["count"])

        orders = len(self.changes)
        self.nodes.wait(f"the answers to {orders} effects", lambda: handled() >= orders)
        arrived = sorted(self.sink.orders.values())
        if arrived != list(range(orders)) or handled() != orders:
            counts = f"{len(set(arrived))} arrived, with {len(arrived)} keys"
            raise Failure(f"of {orders} effects, {counts}, and {handled()} were handled")

    def check_watchers(self) -> None:
        expected = sorted(f"{index}\t{change}\n" for index, change in self.changes)
        size = sum(map(len, expected))

        def have_caught_up() -> bool:
            if any(watcher.poll() is not None for watcher in self.watchers.values()):
                raise Failure("a watcher has ended; see watchers.log")
            return all(path.stat().st_size >= size for path in self.watchers)

        self.nodes.wait("the watchers", have_caught_up)
        for path in self.watchers:
            lines = path.read_text().splitlines(keepends=True)
            # Puts can share an index.
            indexes = [int(line.partition("\t")[0]) for line in lines]
            if sorted(lines) != expected or indexes != sorted(indexes):
                raise Failure(f"{path} does not have each acknowledged put once, and in order")
