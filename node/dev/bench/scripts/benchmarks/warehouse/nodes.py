"""Three nodes with the cache of k8s/base, whose module changes with its file."""

import contextlib
import json
import time
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from rig import LOOPBACK, Command, Failure

from ..clusters import NODES, SMALL_CACHE, Cluster
from .clients import Client
from .rows import Message

MODULE = "warehouse"
# Tasks that change rows after a new version, or compare its indexes.
WORK = {"index", "copy", "rewrite", "delete", "backfill", "check"}


class Decision(NamedTuple):
    # A row of `balsa module history`.
    row: Message
    # By `time.monotonic`: from the last time at which the leader had not begun.
    begin: float
    end: float
    peak_mib: float


class Warehouse(Cluster):
    name, prefix, options = "the warehouse", "balsa", []
    # A review of all rows can be slow in a debug build.
    patience = 1800

    def __init__(self, directory: str, port: int, binary: str, wasm: bytes) -> None:
        """Uses nine ports from `port` on."""
        super().__init__(directory, port, binary)
        self.clients = [port + node for node in NODES]
        self.peers = [port + 3 + node for node in NODES]
        self.probes = [port + 6 + node for node in NODES]
        Path(directory, "balsa.toml").write_text(self.configuration())
        self.replace_file(wasm)

    def configuration(self) -> str:
        """What `balsa up` writes, with other ports. The default cache would grow with the rows."""

        def addresses(ports: list[int]) -> str:
            return json.dumps([f"{LOOPBACK}:{port}" for port in ports])

        lines = [
            "cluster.replicas = 3",
            f"node.client_addr = {addresses(self.clients)}",
            f"node.peer_addr = {addresses(self.peers)}",
            f"node.http_addr = {addresses(self.probes)}",
            'tls = { dir = "tls", peers = "required", clients = "off" }',
            f'storage.cache_bytes = "{SMALL_CACHE}"',
            "[[module]]",
            f'name = "{MODULE}"',
            f'path = "{MODULE}.wasm"',
        ]
        return "\n".join(lines) + "\n"

    def commands(self) -> Sequence[Command]:
        # A node that dies is an error of the run.
        return [[self.binary, "up", "--dir", self.directory, "--no-restart"]]

    def start(self) -> None:
        super().start()
        self.wait("the file of endpoints exists", Path(self.directory, "endpoints").exists)

    def replace_file(self, wasm: bytes) -> None:
        partial = Path(self.directory, "partial.wasm")
        partial.write_bytes(wasm)
        partial.replace(partial.with_stem(MODULE))

    def module(self) -> Message:
        return dict(json.loads(self.operate("module", "list", "-o", "json")))

    def history(self) -> list[Message]:
        rows = self.operate("module", "history", MODULE, "-o", "json")
        return [json.loads(row) for row in rows.splitlines()]

    def is_changing(self, leader: int) -> bool:
        """Starts no process, because that would delay the clients' threads."""
        with contextlib.closing(Client(self.clients[leader])) as client:
            _, status = client.post("/balsa.admin.v1.Admin/Status", "{}")
        return bool(json.loads(status).get("changes"))

    def deliver(self, wasm: bytes) -> Decision:
        """Changes the module's file, and waits until the cluster has decided."""
        leader = self.leader()
        # This resets the peak to the present size.
        (self.process(leader) / "clear_refs").write_text("5")
        known = {row["hash"] for row in self.history()}
        self.replace_file(wasm)

        begin = time.monotonic()
        has_begun = False

        def decided() -> Message | None:
            nonlocal begin, has_begun
            asked = time.monotonic()
            if self.is_changing(leader):
                has_begun = True
                return None
            row = next((row for row in self.history() if row["hash"] not in known), None)
            if not row and not has_begun:
                begin = asked
            return row

        row = self.wait("the cluster decides on the new file", decided)
        assert row
        end = time.monotonic()
        if not self.leads(leader):
            raise Failure("the leader has changed during a review")
        return Decision(row, begin, end, self.peak_memory()[leader])

    def finish_work(self) -> None:
        """Waits for the background work of a new version. Fails if a task stalls."""

        def is_done() -> bool:
            tasks = self.module()["tasks"]
            if stalled := [task for task in tasks if task["stalled"]]:
                raise Failure(f"a task has stalled: {stalled[0]['text']} {stalled[0]['detail']}")
            return not any(task["kind"] in WORK and task["phase"] != "done" for task in tasks)

        self.wait("the background work ends", is_done)
