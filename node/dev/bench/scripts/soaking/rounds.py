"""A round is a burst of load with one module swap or kill in it, the checks, and a rest."""

import contextlib
import json
import os
import subprocess
import time
from pathlib import Path

from benchmarks.clusters import NODES, say
from benchmarks.pods import BASE
from benchmarks.report import Figures
from rig import Failure

from .clients import Clients, Sink
from .nodes import PATIENCE_SECONDS, Nodes
from .verdict import SPARED

ROUND_SECONDS = 60
# balsa-bench adds this to its duration.
WARMUP_SECONDS = 1
ACCOUNTS = "--accounts=20000"
LOADS = {
    "transfers": f"transfers load {ACCOUNTS} --in-flight=256 --connections=4",
    "watchers": "watch --watchers=300 --keys=30 --in-flight=4 --connections=12",
}
# The leader of each round, and the node that is killed. Without one, a module is swapped.
PLAN = [
    step
    for other in NODES
    if other != SPARED
    for step in [(SPARED, None), (other, other), (other, None), (SPARED, other)]
]


class Rounds:
    def __init__(
        self, stack: contextlib.ExitStack, directory: Path, modules: Path, port: int
    ) -> None:
        sink = Sink(stack, port + 300)
        self.nodes = Nodes(stack, directory, port, sink.server_port)
        self.modules = [modules / "ledger.wasm", modules / "relay.wasm", BASE / "kvstore.wasm"]
        # A build may replace the files during the run.
        self.code = {path: path.read_bytes() for path in self.modules}
        for _ in self.modules:
            self.swap()
        self.must("balsa-bench", "transfers", "open", ACCOUNTS, "--in-flight=256")
        self.clients = Clients(stack, self.nodes, sink)

    def must(self, *words: str) -> None:
        if subprocess.run(self.nodes.command(*words), timeout=2 * PATIENCE_SECONDS).returncode:
            raise Failure(f"`{' '.join(words)}` failed")

    def swap(self) -> str:
        """Pushes the next module, with a new custom section, so that nodes must compile it."""
        self.modules.append(module := self.modules.pop(0))
        section, path = b"\x04soak" + os.urandom(16), self.nodes.data / "pushed.wasm"
        path.write_bytes(self.code[module] + bytes([0, len(section)]) + section)
        self.nodes.insist("balsa", "module", "push", str(path), "--timeout=5m")
        return f"swapped {module.stem}"

    def burst(self, leader: int, victim: int | None, seconds: float) -> Figures:
        # balsa-bench would count thousands of failures at a dead node, which loosens the books.
        on = sorted((node for node in NODES if node != victim), key=lambda node: node != leader)
        duration = f"--duration={round((seconds - WARMUP_SECONDS) * 1000)}ms"
        sample: Figures = {"leader": leader}
        with self.clients.ordering(), contextlib.ExitStack() as stack:
            loads = {}
            for name, words in LOADS.items():
                command = self.nodes.command("balsa-bench", *words.split(), duration, on=on)
                pipe = subprocess.PIPE
                loads[name] = subprocess.Popen(command, stdout=pipe, stderr=pipe, text=True)
                stack.callback(stack.enter_context(loads[name]).kill)
            if victim is None:
                sample["event"] = self.swap()
            else:
                time.sleep((WARMUP_SECONDS + seconds) / 2)
                self.nodes.kill(victim)
                sample["event"] = f"killed balsa-{victim}"
            for name, load in loads.items():
                output, error = load.communicate(timeout=seconds + PATIENCE_SECONDS)
                sample[name] = None if load.returncode else json.loads(output.splitlines()[-1])
                if load.returncode:
                    # It opens no stream again, so a swap of the store ends its watchers.
                    why = error.partition("Stack backtrace")[0]
                    say(f"the load of {name} broke off: {' '.join(why.split())}")
        return sample

    def run(self, number: int, share: float) -> Figures:
        end, nodes = time.monotonic() + ROUND_SECONDS, self.nodes
        leader, victim = PLAN[number % len(PLAN)]
        nodes.lead(leader)
        sample = self.burst(leader, victim, share * ROUND_SECONDS)
        if victim is not None:
            nodes.launch(victim)
        nodes.wait_ready()
        # All samples show it in the same role.
        nodes.lead(SPARED)
        self.clients.check_books()
        self.clients.check_effects()
        self.clients.check_watchers()
        totals = json.loads(nodes.insist("balsa-bench", "transfers", "totals"))
        time.sleep(max(0, end - time.monotonic()))
        return sample | {
            "totals": totals,
            "orders": len(self.clients.changes),
            "nodes": [nodes.usage(node) for node in NODES],
            "peak_mib": nodes.peak_mib,
            "is_limited": all(nodes.groups),
            "disk_mib": round(nodes.disk_mib()),
        }

    def finish(self) -> None:
        """Compares the nodes' states, stops the nodes, and verifies their archive."""
        now_ms = time.time() * 1000
        self.must("balsa", "check", "--deep", f"--timeout={PATIENCE_SECONDS}s")

        def is_archived() -> bool:
            archive = json.loads(self.nodes.insist("balsa", "status", "-o=json")).get("archive")
            return bool(archive) and int(archive.get("restorable_ms") or 0) >= now_ms

        self.nodes.wait("the archive", is_archived)
        for node in NODES:
            self.nodes.kill(node)
        self.must("balsa", "backup", "verify", str(self.nodes.archive))
