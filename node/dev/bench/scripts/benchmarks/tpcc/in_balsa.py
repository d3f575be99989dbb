"""The module `tpcc` on three nodes, in Rust or in TypeScript."""

import contextlib
import hashlib
import http.client
import json
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

from ..clusters import NODES, Balsa, say, scratch, started
from ..projects import ROOT, build
from .sample import Transaction
from .side import CACHE_MIB, Size, copy, kept, rows

PROTO = ROOT / "node/dev/bench/tpcc/proto/tpcc.proto"
SOURCES = {
    "Rust": "node/dev/bench/tpcc/src/*.rs",
    "TypeScript": "sdk/typescript/examples/tpcc/src/*.ts",
}
WASM = "tpcc.wasm"
# The trial of a new version is skipped, because it would check all rows before each deployment.
CONFIG = f"""
[storage]
cache_bytes = "{CACHE_MIB} MiB"

[[module]]
name = "tpcc"
path = "{WASM}"
skip_trial = true
"""
# A short log keeps the loaded directories small. Measured runs have the default log.
WHILE_LOADING = {
    "BALSA_RAFT__KEEP_LOG_BYTES": "0 B",
    "BALSA_RAFT__SNAPSHOT_LOG_BYTES": "32 MiB",
    "BALSA_STORAGE__CHECKPOINT_BYTES": "128 MiB",
}


def module(keep: Path, language: str) -> Path:
    """The .wasm file. It is built again if its sources change, or the binary that has the SDK."""
    # A project has its own file `proto`, which is generated.
    sources = [path for path in sorted(ROOT.glob(SOURCES[language])) if path.stem != "proto"]
    inputs = [Path(shutil.which("balsa") or ""), PROTO, *sources]
    digest = hashlib.sha256(b"".join(path.read_bytes() for path in inputs)).hexdigest()

    def fill(directory: Path) -> None:
        with contextlib.ExitStack() as stack:
            project = Path(scratch(stack), "tpcc").absolute()
            shutil.copy(build("balsa", language, project, PROTO, sources), directory / WASM)

    return kept(keep / f"module-{language}-{digest[:12]}", fill) / WASM


class Nodes(Balsa):
    """A cluster that serves the file `tpcc.wasm` in its directory."""

    def __init__(self, directory: Path) -> None:
        super().__init__(str(directory))
        (directory / "balsa.toml").write_text(self.settings())

    def settings(self) -> str:
        return super().settings() + CONFIG

    def serve(self, stack: contextlib.ExitStack) -> None:
        """Starts the nodes, and waits until the module is active and has no background task."""
        started(stack, self)
        self.wait_until_deployed()
        self.wait("the file of endpoints exists", Path(self.directory, "endpoints").exists)

    def import_rows(self, files: Path) -> None:
        tables = map(str, sorted(files.glob("*.csv")))
        self.operate("import", "tpcc", *tables, "--counter=history=last_history_id", "--no-counter")

    def wait_until_deployed(self) -> None:
        self.wait("the module is deployed", lambda: all(map(self.has_deployed, NODES)))

    def has_deployed(self, node: int) -> bool:
        metrics = self.ask(node, "/metrics")
        if re.search(r"^balsa_module_refused\{.*\} 1", metrics, re.M):
            sys.exit(f"error: the module was rejected:\n{self.operate('module', 'list')}")
        desired, active = (
            re.findall(rf'^balsa_module_{state}\{{.*hash="(\w+)"', metrics, re.M)
            for state in ("desired", "active")
        )
        return bool(active) and active == desired and "balsa_module_work_rows{" not in metrics


def deploy(directory: Path, wasm: Path, files: Path | None = None) -> None:
    """Leaves a stopped cluster in the directory, with this module and the rows of these files."""
    shutil.copy(wasm, directory / WASM)
    with contextlib.ExitStack() as stack:
        nodes = Nodes(directory)
        nodes.env |= WHILE_LOADING
        nodes.serve(stack)
        if files:
            say(f"Balsa: importing {files}")
            nodes.import_rows(files)
        # A node that stops during a checkpoint could be killed, and its copy would then not start.
        nodes.settle(1)
    # A node creates this empty file again, which is faster than a copy.
    for ballast in directory.glob("*/ballast.bin"):
        ballast.unlink()


def prepare(keep: Path, size: Size, language: str) -> Path:
    """The directory of a stopped cluster with the first rows and the current module."""
    wasm = module(keep, language)

    def fill(directory: Path) -> None:
        if language == "Rust":
            deploy(directory, wasm, rows(keep, size))
        else:
            # Both modules store the same bytes, and the Rust module imports them faster.
            copy(prepare(keep, size, "Rust"), directory)
            deploy(directory, wasm)

    loaded = kept(keep / size.name(language), fill)
    if (loaded / WASM).read_bytes() != wasm.read_bytes():
        say(f"deploying the new module in {loaded}")

        def update(directory: Path) -> None:
            copy(loaded, directory)
            deploy(directory, wasm)

        updated = kept(loaded.with_name(f"{loaded.name}.updated"), update)
        shutil.rmtree(loaded)
        updated.rename(loaded)
    return loaded


class InBalsa:
    def __init__(self, stack: contextlib.ExitStack, keep: Path, size: Size, language: str) -> None:
        loaded = prepare(keep, size, language)
        # Only the Rust module has the conditions, as its invariant.
        self.checker = module(keep, "Rust")
        self.directory = Path(scratch(stack))
        copy(loaded, self.directory)
        os.sync()
        self.nodes = self.new_nodes(stack)
        self.nodes.serve(stack)
        self.wait_for_caches()
        self.leader = self.nodes.leader()

    def wait_for_caches(self) -> None:
        """The nodes are busy until they have read their state into the cache."""
        self.nodes.settle(0)

    def new_nodes(self, stack: contextlib.ExitStack) -> Nodes:
        return Nodes(self.directory)

    def target(self) -> list[str]:
        if not self.nodes.leads(self.leader):
            sys.exit("error: the leader has changed during the run")
        return [f"--address={self.nodes.endpoints([self.leader])}"]

    def pids(self) -> list[int]:
        nodes = sorted(NODES, key=lambda node: node != self.leader)
        return [int(self.nodes.process(node).name) for node in nodes]

    def responses(self, transactions: list[Transaction]) -> list[object]:
        connection = http.client.HTTPConnection(self.nodes.endpoints([self.leader]), timeout=60)
        responses: list[object] = []
        with contextlib.closing(connection):
            for method, request, _ in transactions:
                headers = {"content-type": "application/json"}
                connection.request("POST", f"/tpcc.v1.Tpcc/{method}", json.dumps(request), headers)
                response = connection.getresponse()
                if response.status != http.client.OK:
                    sys.exit(f"error: {method} {request} has failed: {response.read().decode()}")
                responses.append(json.load(response))
        return responses

    def cpu_seconds(self) -> float:
        return self.nodes.cpu_seconds()

    def begin_cycle(self) -> None:
        """Balsa has no cycle to begin: its checkpoints depend on how much has changed."""

    def checkpoints(self) -> int:
        metrics = self.nodes.ask(self.leader, "/metrics")
        return int(metrics.partition("\nbalsa_checkpoint_seconds_count ")[2].split()[0])

    def next_order_ids(self) -> int:
        lines = self.nodes.operate("module", "rows", "tpcc", "districts", "--output=json")
        districts = (json.loads(line)["decoded"]["value"] for line in lines.splitlines())
        return sum(district["nextOrderId"] for district in districts)

    def check_conditions(self) -> None:
        backup = str(self.directory / "backup")
        self.nodes.operate("backup", backup)
        self.nodes.stop()
        command = ["balsa", "module", "dry-run", str(self.checker), f"--backup={backup}"]
        check = subprocess.run([*command, "--require-invariant"], stdout=subprocess.PIPE, text=True)
        if check.returncode:
            sys.exit(f"error: the consistency conditions do not pass in Balsa:\n{check.stdout}")
