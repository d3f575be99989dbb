"""Few and many pages with live queries, under writes and a kill; see node/dev/bench/src/pages."""

import argparse
import contextlib
import json
import re
import resource
import sys
from collections.abc import Iterable, Iterator
from pathlib import Path
from subprocess import PIPE, Popen

from . import pods
from .clusters import NODES, field, run, say, started
from .report import Figures, markdown, number

FEW = 100
ISSUER = "https://issuer.test"
ACTIVE = re.compile(r'^balsa_module_active\{.*module="relay"', re.M)
SHARED_RUNS = re.compile(r'^balsa_run_fuel_count\{.*Relay/Shared".*\} (\d+)', re.M)


class Site(pods.Pods):
    """Nodes like those of k8s/base, with the module `relay`, which trust the issuer of the load."""

    def __init__(self, stack: contextlib.ExitStack, relay: str) -> None:
        super().__init__(stack)
        del self.env["BALSA_NODE__MAX_CONNECTION_AGE_MS"]
        self.config["module"].append({"name": "relay", "path": str(Path(relay).resolve())})
        self.config["issuer"] = [{"url": ISSUER, "audience": "balsa", "jwks": "keys.json"}]
        self.config["allow"] = [
            {"issuer": ISSUER, "subjects": ["*"], "call": ["queries"]},
            {"who": ["*"], "call": ["relay.v1.Relay/Store"]},
        ]
        (self.data / "keys.json").write_text(run("balsa-bench", "issuer"))
        self.write_config()
        run("balsa", "cert", "create", f"{self.data}/tls", f"--config={self.data}/balsa.toml")

    def has_relay(self, node: int) -> bool:
        return bool(ACTIVE.search(self.ask(node, "/metrics")))

    def wait_ready(self) -> None:
        super().wait_ready()
        self.wait("the module relay is active", lambda: all(map(self.has_relay, NODES)))

    def open(self, pages: int, *options: str) -> Popen[str]:
        say(f"opening {pages} pages")
        nodes = [f"--endpoints={self.endpoints()}", f"--ca={self.data}/tls/ca.crt"]
        command = ["balsa-bench", "pages", f"--pages={pages}", *nodes, *options]
        self.generators.append(Popen(command, stdin=PIPE, stdout=PIPE, text=True))
        return self.generators[-1]

    def shared_runs(self) -> list[int]:
        return [int(SHARED_RUNS.findall(self.ask(node, "/metrics"))[0]) for node in NODES]

    def peak(self, nodes: Iterable[int]) -> float:
        return max(field(self.read(node, "status")["status"], "VmHWM") for node in nodes) / 1024


def figures_of(load: Popen[str], seconds: int = 0) -> Figures:
    """After so many seconds of writes; without any, after the start."""
    assert load.stdin and load.stdout
    if seconds:
        print(f"{seconds}s", file=load.stdin, flush=True)
    if not (line := load.stdout.readline()):
        sys.exit("error: balsa-bench failed")
    say(line.strip())
    return dict(json.loads(line))


def with_pages(stack: contextlib.ExitStack, pages: int, args: argparse.Namespace) -> Figures:
    site = Site(stack, args.relay)
    started(stack, site)
    site.settle(1)
    empty = max(site.memory())
    load = site.open(pages)
    start = figures_of(load)

    before = site.shared_runs()
    cpu = site.cpu_seconds()
    steady = figures_of(load, args.pages_seconds)
    steady["peak_mib"] = site.peak(NODES)
    steady["cores"] = (site.cpu_seconds() - cpu) / args.pages_seconds
    steady["runs"] = [runs - before[node] for node, runs in enumerate(site.shared_runs())]

    leader = site.leader()
    say(f"killing the leader, node {leader}")
    site.kill(leader)
    kill = figures_of(load, max(1, args.pages_seconds // 2))
    kill["peak_mib"] = site.peak(node for node in NODES if node != leader)
    kill["moved"] = total([kill["ended"].pop(leader)])
    del kill["refused"][leader]
    phases = {"start": start, "steady": steady, "kill": kill}
    return phases | {"empty_mib": empty, "is_limited": site.is_limited}


def allow_files(pages: int) -> None:
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    # A node gives half of its files to clients, and gets a little more than half of the pages.
    if files < (needed := pages * 11 // 10):
        sys.exit(f"error: {pages} pages need {needed} open files, and the limit is {files}")
    resource.setrlimit(resource.RLIMIT_NOFILE, (files, files))


def measure(args: argparse.Namespace) -> Iterator[Figures]:
    allow_files(args.pages)
    figures = {}
    for pages in (FEW, args.pages):
        with contextlib.ExitStack() as stack:
            figures[f"{number(pages)} browser clients"] = with_pages(stack, pages, args)
        yield figures


def total(errors: list[dict[str, int]]) -> int:
    return sum(sum(node.values()) for node in errors)


def delay(changes: Figures) -> str:
    return f"{number(changes['p50_ms'])} / {number(changes['max_ms'])}"


def column(figures: Figures) -> dict[str, str]:
    start, steady, kill = phases = [figures[name] for name in ("start", "steady", "kill")]
    runs = (number(runs / steady["shared"]["changes"], 2) for runs in steady["runs"])
    back = f"{kill['closed']} are not" if kill["closed"] else number(kill["opened_seconds"], 1)
    return {
        "streams ended": number(total(start["ended"] + steady["ended"])),
        "streams rejected": number(total(start["refused"] + steady["refused"])),
        "runs of the shared query for a change, by node": ", ".join(runs),
        "ms from a shared write to the last client, p50 / max": delay(steady["shared"]),
        "ms from a private write to its client, p50 / max": delay(steady["private"]),
        "cores that all nodes use": number(steady["cores"], 2),
        "MiB of a node: limit": str(pods.MEMORY_MIB) if figures["is_limited"] else "not enforced",
        "MiB of a node: without clients": number(figures["empty_mib"]),
        "MiB of a node: peak": number(steady["peak_mib"]),
        "leader killed: its clients": number(kill["moved"]),
        "leader killed: s until all are back": back,
        "leader killed: other streams ended": number(total(kill["ended"])),
        "leader killed: streams rejected by the others": number(total(kill["refused"])),
        "leader killed: ms to the last client, p50 / max": delay(kill["shared"]),
        "leader killed: peak MiB of a node": number(kill["peak_mib"]),
        "results that stayed old": number(sum(phase["old"] for phase in phases)),
    }


def tables(figures: Figures) -> str:
    columns = [column(each) for each in figures.values()]
    rows = [[title, *(each[title] for each in columns)] for title in columns[0]]
    return markdown([["measured", *figures], *rows])
