"""Local clusters of Balsa and etcd, with their loads and what their nodes use."""

import contextlib
import glob
import json
import os
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import TypeVar

from rig import Command, Nodes, client_ports

from .report import Figures

PORT = int(os.environ.get("BENCH_PORT", 7600))
# From one cluster of Balsa to the next.
PORT_STEP = 300
OTHER_PORT = PORT + PORT_STEP
NODES = range(3)
# Balsa begins a checkpoint within this many seconds after a load has ended.
CHECKPOINT_SECONDS = 20
# The value of `storage.cache_bytes` in k8s/base.
SMALL_CACHE = "64 MiB"
# The keys and values of the loads whose names end in "-100k".
LARGE_VALUES = "--keys=100 --value-size=102400"

T = TypeVar("T")


def say(text: str) -> None:
    print(f"==> {time.strftime('%T')} {text}", file=sys.stderr)


def turns(systems: Sequence[T], rounds: int) -> Iterator[T]:
    """Every other round is in reverse order, so that a steady drift favours none."""
    for at in range(rounds):
        yield from systems[:: (-1) ** at]


def run(*command: str) -> str:
    return subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout


def output(process: subprocess.Popen[str]) -> str:
    """Waits until balsa-bench ends, and returns the rest of its output."""
    text = process.communicate()[0]
    if process.returncode:
        sys.exit("error: balsa-bench failed")
    return text


def stat(text: str, *fields: int) -> int:
    """The sum of these fields of /proc/PID/stat."""
    # Names of processes, the second field, can contain spaces.
    values = text.rpartition(") ")[2].split()
    return sum(int(values[field - 3]) for field in fields)


def field(text: str, name: str) -> int:
    """A number in /proc/PID/status."""
    return int(text.partition(f"\n{name}:")[2].split()[0])


def disk_mib(directories: Iterable[Path]) -> list[float]:
    """MiB that the files in each directory take."""
    # It fails if a file is deleted meanwhile, but counts the others.
    sizes = subprocess.run(["du", "-sk", *directories], capture_output=True, text=True).stdout
    return [int(line.split()[0]) / 1024 for line in sizes.splitlines()]


class Cluster(Nodes):
    """Three nodes on this machine."""

    name: str
    # Of the names of the nodes.
    prefix: str
    options: list[str]

    def __init__(self, directory: str, port: int, binary: str) -> None:
        super().__init__(Path(directory), client_ports(port))
        self.directory = directory
        self.binary = binary
        self.keys = 0
        self.generators: list[subprocess.Popen[str]] = []
        # For `balsa up`.
        self.flags: list[str] = []

    def log(self, node: int) -> Path:
        return self.logs / f"{self.prefix}.{node}.log"

    def close(self) -> None:
        """Also ends loads that an error has left behind."""
        for generator in self.generators:
            generator.kill()
            generator.wait()
        self.stop()

    def command(self, *words: str) -> str:
        """Runs a command of `balsa`."""
        return run(self.binary, "--endpoints", self.endpoints(), *words)

    def operate(self, *words: str) -> str:
        """Runs an admin command of `balsa` at a node's socket, since the peer ports require TLS."""
        return run(self.binary, f"--dir={self.directory}", *words)

    def process(self, node: int) -> Path:
        """The node's directory in /proc."""
        data = f"{self.directory}/{self.prefix}-{node}\0".encode()
        for path in Path("/proc").glob("[0-9]*/cmdline"):
            with contextlib.suppress(OSError):
                if data in path.read_bytes():
                    return path.parent
        sys.exit(f"error: node {node} of {self.name} does not run")

    def read(self, node: int, pattern: str) -> dict[str, str]:
        """The files that match in the node's directory in /proc, by their paths in it."""
        process, files = self.process(node), {}
        for path in glob.glob(pattern, root_dir=process):
            # A thread can end meanwhile.
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                files[path] = (process / path).read_text()
        return files

    def stat(self, *fields: int) -> list[int]:
        """The sum of these fields of /proc/PID/stat, for each node."""
        return [stat(self.read(node, "stat")["stat"], *fields) for node in NODES]

    def cpu_seconds(self) -> float:
        return sum(self.stat(14, 15)) / os.sysconf("SC_CLK_TCK")

    def memory(self) -> list[float]:
        """Resident MiB of each node."""
        return [pages * os.sysconf("SC_PAGE_SIZE") / 2**20 for pages in self.stat(24)]

    def peak_memory(self) -> list[float]:
        """The most resident MiB that each node has had."""
        return [field(self.read(node, "status")["status"], "VmHWM") / 1024 for node in NODES]

    def disk(self) -> list[float]:
        """MiB that the files of each node take, with its log."""
        return disk_mib(Path(self.directory, f"{self.prefix}-{node}") for node in NODES)

    def settle(self, seconds: int) -> None:
        """Waits this long, and then until the nodes are almost idle, but for at most a minute."""
        time.sleep(seconds)
        for _ in range(120):
            before = self.cpu_seconds()
            time.sleep(0.5)
            if self.cpu_seconds() - before < 0.1:
                return
        say(f"{self.name} is still busy, which slows down the next measurement")

    def keep_history(self, is_needed: bool) -> None:
        """Turns the history for watchers on or off. etcd always has one."""

    def bench(
        self, command: str, *options: str, on_all: bool = False, on_follower: bool = False
    ) -> subprocess.Popen[str]:
        """Starts balsa-bench, and waits until it measures. Requests go to the leader, to all nodes
        with `on_all`, or to another node with `on_follower`. Watchers are always on all nodes."""
        is_watch = command == "watch"
        self.keep_history(is_watch)
        leader = self.leader()
        nodes = sorted(NODES, key=lambda node: node != leader) if is_watch or on_all else [leader]
        if on_follower:
            nodes = [(leader + 1) % len(NODES)]
        arguments = [command, *options, "--endpoints", self.endpoints(nodes), *self.options]
        process = subprocess.Popen(["balsa-bench", *arguments], stdout=subprocess.PIPE, text=True)
        self.generators.append(process)
        assert process.stdout
        process.stdout.readline()
        return process

    def fill(self, keys: int) -> None:
        if self.keys < keys:
            say(f"{self.name}: writing {keys} keys")
            output(self.bench("fill", f"--keys={keys}", "--batches", "--in-flight=16"))
            self.keys = keys

    def fill_for(self, load: str, keys: int) -> None:
        """Writes the keys that a load reads."""
        if not load.endswith("-100k"):
            self.fill(keys)
            return
        output(self.bench("fill", *LARGE_VALUES.split()))
        # The next load needs small values again.
        self.keys = 0

    def begin(self, load: str, arguments: str, seconds: int) -> subprocess.Popen[str]:
        """Starts a load. The end of its name says which nodes get it."""
        options = [*arguments.split(), f"--duration={seconds}s"]
        on_all = load.endswith("-all")
        return self.bench(*options, on_all=on_all, on_follower=load.endswith("-follower"))

    def measure(self, load: str, arguments: str, seconds: int) -> Figures:
        process = self.begin(load, arguments, seconds)
        cpu = self.cpu_seconds()
        figures: Figures = json.loads(output(process))
        figures["cpu_us"] = (self.cpu_seconds() - cpu) / figures.pop("answered") * 1e6
        figures["errors"] = sum(figures["errors"].values())
        say(f"{self.name}: {load}: {figures['per_second']:.0f} requests/s")
        return figures


class Balsa(Cluster):
    name, prefix, options = "Balsa", "balsa", []
    has_history = False

    def __init__(self, directory: str, port: int = PORT, binary: str = "balsa") -> None:
        super().__init__(directory, port, binary)
        # Not all loads of balsa-bench reconnect.
        self.env["BALSA_NODE__MAX_CONNECTION_AGE_MS"] = "0"

    def commands(self) -> Sequence[Command]:
        port = str(self.clients[0])
        return [[self.binary, "up", "--dir", self.directory, "--port", port, *self.flags]]

    def settings(self) -> str:
        """A balsa.toml with the addresses of the nodes."""
        lines = ["[cluster]", f"replicas = {len(NODES)}", "[node]"]
        for kind, offset in [("client", 0), ("peer", 1), ("http", 80)]:
            places = [f"{self.addresses[node]}:{self.clients[node] + offset}" for node in NODES]
            lines.append(f"{kind}_addr = {json.dumps(places)}")
        return "\n".join(lines)

    def keep_history(self, is_needed: bool) -> None:
        if is_needed != self.has_history:
            request = json.dumps({"changes": 10_000 if is_needed else 0})
            self.command("call", "KvStore/KeepHistory", request)
            self.has_history = is_needed


class Etcd(Cluster):
    name, prefix, options = "etcd", "etcd", ["--etcd"]
    leader_metric = "etcd_server_is_leader 1"

    def __init__(self, directory: str, binary: str) -> None:
        super().__init__(directory, PORT + 10, binary)
        self.probes = self.clients

    def commands(self) -> Sequence[Command]:
        return [self.command_of(node) for node in NODES]

    def command_of(self, node: int) -> Command:
        nodes = list(zip(self.addresses, self.clients, strict=True))
        clients = [f"http://{address}:{port}" for address, port in nodes]
        peers = [f"http://{address}:{port + 1}" for address, port in nodes]
        members = ",".join(f"etcd-{each}={peers[each]}" for each in NODES)
        return [
            *(self.binary, "--name", f"etcd-{node}", "--initial-cluster", members),
            *("--data-dir", f"{self.directory}/etcd-{node}"),
            *("--listen-client-urls", clients[node], "--advertise-client-urls", clients[node]),
            *("--listen-peer-urls", peers[node], "--initial-advertise-peer-urls", peers[node]),
            # It keeps all versions of a key; the default of 2 GiB could be too small.
            *("--quota-backend-bytes", str(8 << 30)),
        ]

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        # After SIGTERM, its leader would try for seconds to hand over to a node that is gone.
        super().stop(how)


def scratch(stack: contextlib.ExitStack) -> str:
    """A directory that is deleted when the stack closes."""
    return stack.enter_context(tempfile.TemporaryDirectory(prefix="bench.", dir="target"))


def started(stack: contextlib.ExitStack, cluster: Cluster, *flags: str) -> Cluster:
    """Runs a cluster until the stack closes."""
    say(f"starting {cluster.name}")
    cluster.flags = list(flags)
    stack.callback(cluster.close)
    cluster.start()
    return cluster


def start_balsa(stack: contextlib.ExitStack, *flags: str) -> Cluster:
    return started(stack, Balsa(scratch(stack)), *flags)


def etcd_binary() -> str | None:
    tools = subprocess.run([".ci/docker-tools"], stdout=subprocess.PIPE, text=True)
    if tools.returncode:
        say("there is no etcd here: measuring without it")
        return None
    return f"{tools.stdout.strip()}/etcd"


def start_etcd(stack: contextlib.ExitStack) -> Cluster | None:
    binary = etcd_binary()
    return started(stack, Etcd(scratch(stack), binary)) if binary else None
