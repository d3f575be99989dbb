"""`balsa import` of the first rows, against PostgreSQL's `COPY` and the creation of its indexes.

Each system has three servers, and syncs what it acknowledges on two of them.
"""

import argparse
import contextlib
import os
import shutil
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from .. import postgres
from ..clusters import say, scratch, turns
from ..report import Figures, markdown, number, ratios, spreads, with_range
from ..restore import children_cpu_seconds
from . import in_balsa, in_postgres
from .runs import PEER, directory_to_keep
from .side import CACHE_MIB, Size, rows

LOAD = "tpcc-import"

# Loads the files of a directory into new servers.
System = Callable[[Path], Figures]


def timed(
    load: Callable[[], object], settle: Callable[[], object], cpu_seconds: Callable[[], float]
) -> Figures:
    """The time ends with `load`. The servers' CPU time goes on until `settle` returns."""
    settle()
    os.sync()

    servers = cpu_seconds()
    client = children_cpu_seconds()
    begun = time.monotonic()
    load()
    seconds = time.monotonic() - begun
    client = children_cpu_seconds() - client

    settle()
    servers = cpu_seconds() - servers
    return {"seconds": seconds, "servers": servers, "client": client, "cpu": servers + client}


def into_balsa(binary: str, wasm: Path, files: Path) -> Figures:
    with contextlib.ExitStack() as stack:
        directory = Path(scratch(stack))
        shutil.copy(wasm, directory / in_balsa.WASM)
        nodes = in_balsa.Nodes(directory)
        nodes.binary = binary
        nodes.serve(stack)
        return timed(lambda: nodes.import_rows(files), lambda: nodes.settle(0), nodes.cpu_seconds)


def into_postgres(files: Path) -> Figures:
    with contextlib.ExitStack() as stack:
        servers = postgres.Postgres(scratch(stack), 0, CACHE_MIB)
        in_postgres.set_up(stack, servers, in_postgres.FOR_COPY)
        servers.start_all()
        load = partial(in_postgres.copy_rows, servers, files)
        return timed(load, servers.wait_for_standbys, servers.cpu_seconds)


def compare(systems: dict[str, System], files: Path, count: int) -> Figures:
    """Each ratio is a system's time divided by Balsa's."""
    rounds: dict[str, list[Figures]] = {}
    for name in turns(list(systems), count):
        figures = systems[name](files)
        say(f"{name}: loaded in {figures['seconds']:.1f} s, with {figures['cpu']:.1f} s of CPU")
        rounds.setdefault(name, []).append(figures)
    return {
        name: spreads(own)
        | {f"{kind}_ratio": ratios(own, rounds["Balsa"], kind) for kind in ("seconds", "cpu")}
        for name, own in rounds.items()
    }


def measure(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        keep = directory_to_keep(stack, args)
        wasm = in_balsa.module(keep, "Rust")
        systems: dict[str, System] = {
            name: partial(into_balsa, str(binary), wasm)
            for name, binary in [("Balsa", "balsa"), *args.release]
        }
        if "postgres" in args.against and postgres.install():
            systems[PEER] = into_postgres

        sizes = [Size(warehouses, args.tpcc_shrink) for warehouses in args.tpcc_warehouses]
        return {
            str(size.warehouses): compare(systems, rows(keep, size), args.rounds) for size in sizes
        }


def tables(sizes: Figures) -> str:
    lines = [["warehouses", "system", "seconds", "ratio", "CPU, s: servers", "client", "ratio"]]
    for warehouses, systems in sizes.items():
        for name, row in systems.items():
            is_first = name == "Balsa"
            seconds = [with_range(row["seconds"], 1)]
            seconds.append("" if is_first else with_range(row["seconds_ratio"], 2))
            cpu = [number(row[side]["median"], 1) for side in ("servers", "client")]
            cpu.append("" if is_first else with_range(row["cpu_ratio"], 2))
            lines.append([warehouses if is_first else "", name, *seconds, *cpu])
    return markdown(lines)
