"""A shop in Rust and in TypeScript, against the same on Node.js with PostgreSQL."""

import argparse
import contextlib
import json
import os
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from rig import probe, tries

from .clusters import (
    CHECKPOINT_SECONDS,
    PORT,
    PORT_STEP,
    Balsa,
    output,
    run,
    say,
    scratch,
    started,
    stat,
    turns,
)
from .postgres import PORTS, start_postgres
from .projects import ROOT, build_project, create, install_packages
from .report import Figures, Rounds, markdown, number, ratios, spreads, with_range

EXAMPLES = ROOT / "sdk/typescript/examples"
PROTO = ROOT / "node/dev/bench/shop/proto/shop.proto"
SOURCES = {
    "Rust": ROOT / "node/dev/bench/shop/src/lib.rs",
    "TypeScript": EXAMPLES / "shop/src/index.ts",
}
PEER = "Node.js with PostgreSQL"
PEER_PORT = PORT + 30
# The loads of `balsa-bench shop`.
READS = {"stock": "get one number", "latest": "list twenty orders", "revenue": "sum 200 orders"}
WRITES = {"mix": "the mix", "restock": "add to a stock", "place": "place an order"}


class Shop(NamedTuple):
    name: str
    address: Callable[[], str]
    cpu_seconds: Callable[[], float]
    # Waits for what its writes have left to do, which would slow down the next system.
    settle: Callable[[], object]

    def command(self, load: str, args: argparse.Namespace) -> list[str]:
        options = [f"--address={self.address()}", f"--customers={args.customers}"]
        return ["balsa-bench", "shop", load, *options, f"--duration={args.seconds}s"]

    def measure(self, load: str, args: argparse.Namespace) -> Figures:
        with subprocess.Popen(self.command(load, args), stdout=subprocess.PIPE, text=True) as it:
            assert it.stdout
            it.stdout.readline()
            cpu = self.cpu_seconds()
            figures: Figures = json.loads(output(it))
        figures["cpu_us"] = (self.cpu_seconds() - cpu) / figures.pop("answered") * 1e6
        del figures["errors"]
        say(f"{self.name}: {load}: {figures['per_second']:.0f} requests/s")
        return figures


def build(binary: str, language: str, project: Path) -> str:
    """Returns the path of the .wasm file."""
    say(f"building the module shop in {language}")
    create(binary, language, project, PROTO, [SOURCES[language]])
    install_packages(language, project)
    return str(shutil.copy(build_project(binary, project), project / "shop.wasm"))


def in_balsa(
    stack: contextlib.ExitStack, args: argparse.Namespace, at: int, binary: str, language: str
) -> Shop:
    project = Path(scratch(stack), "shop").absolute()
    module = build(binary, language, project)
    cluster = Balsa(scratch(stack), PORT + PORT_STEP * at, binary)
    started(stack, cluster, "--module", module)
    return Shop(
        language,
        lambda: cluster.endpoints([cluster.leader()]),
        cluster.cpu_seconds,
        lambda: cluster.settle(min(args.long_seconds, CHECKPOINT_SECONDS)),
    )


def cpu_seconds_with_children(pid: int) -> float:
    children = Path(f"/proc/{pid}/task/{pid}/children")
    pids = [pid, *(children.read_text().split() if children.exists() else [])]
    ticks = sum(stat(Path(f"/proc/{each}/stat").read_text(), 14, 15) for each in pids)
    return ticks / os.sysconf("SC_CLK_TCK")


def on_postgres(stack: contextlib.ExitStack) -> Shop | None:
    if not (postgres := start_postgres(stack, 0, schema="shop.sql")):
        return None
    command = ["node", str(EXAMPLES / "shop-postgres/server.mjs"), str(PEER_PORT), str(PORTS[0])]
    server = stack.enter_context(subprocess.Popen(command))
    stack.callback(server.terminate)
    for _ in tries("the shop on Node.js answers"):
        if server.poll() is not None:
            sys.exit("error: the shop on Node.js has stopped")
        if probe(PEER_PORT, "/"):
            break

    def settle() -> None:
        postgres.psql("-c", "vacuum analyze")
        postgres.wait_for_standbys()

    def cpu_seconds() -> float:
        return postgres.cpu_seconds() + cpu_seconds_with_children(server.pid)

    return Shop(PEER, lambda: f"127.0.0.1:{PEER_PORT}", cpu_seconds, settle)


def start(stack: contextlib.ExitStack, args: argparse.Namespace) -> list[Shop]:
    shops: list[Shop] = []
    for name, binary in [("", "balsa"), *args.release]:
        for language in SOURCES:
            shop = in_balsa(stack, args, len(shops), str(binary), language)
            shops.append(shop._replace(name=f"{language}, {name}" if name else language))
    if "postgres" in args.against and (peer := on_postgres(stack)):
        shops.insert(1, peer)
    for shop in shops:
        say(f"{shop.name}: storing the orders of {args.customers} customers")
        run(*shop.command("fill", args))
    for shop in shops:
        shop.settle()
    return shops


def check_stocks(shop: Shop, args: argparse.Namespace, results: Rounds) -> None:
    own = (figures for rounds in results.values() for figures in rounds[shop.name])
    expected = sum(figures["stock_change"] for figures in own)
    found = json.loads(run(*shop.command("count", args)))["stock_change"]
    if found != expected:
        sys.exit(f"error: the stocks of {shop.name} have changed by {found}, not by {expected}")


def measure(args: argparse.Namespace) -> Figures:
    results: Rounds = {load: {} for load in READS | WRITES}
    with contextlib.ExitStack() as stack:
        shops = start(stack, args)
        for load in READS:
            for shop in turns(shops, args.rounds):
                results[load].setdefault(shop.name, []).append(shop.measure(load, args))
        for shop in turns(shops, args.rounds):
            for load in WRITES:
                results[load].setdefault(shop.name, []).append(shop.measure(load, args))
            shop.settle()
        for shop in shops:
            check_stocks(shop, args, results)
    return with_peer(results)


def with_peer(results: Rounds) -> Figures:
    """Spreads by load and system. `ratio` is that system's rate divided by the peer's."""
    figures: Figures = {load: {} for load in results}
    for load, systems in results.items():
        for name, rounds in sorted(systems.items(), key=lambda system: system[0] != PEER):
            figures[load][name] = spreads(rounds)
            if name != PEER and PEER in systems:
                figures[load][name]["ratio"] = ratios(rounds, systems[PEER], "per_second")
    return figures


def tables(loads: Figures) -> str:
    rows = [["call", "system", "per second", "÷ Node.js", "p99, ms", "CPU, µs"]]
    for load, systems in loads.items():
        for at, (name, row) in enumerate(systems.items()):
            ratio = with_range(row["ratio"], 2) if "ratio" in row else ""
            rest = [number(row["p99_ms"]["median"], 1), number(row["cpu_us"]["median"])]
            title = "" if at else (READS | WRITES)[load]
            rows.append([title, name, with_range(row["per_second"]), ratio, *rest])
    return markdown(rows)
