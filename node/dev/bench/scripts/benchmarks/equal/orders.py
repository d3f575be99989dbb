"""The load that is derived from TPC-C, with equal limits."""

import argparse
import contextlib
import functools
import subprocess
from collections.abc import Iterator
from pathlib import Path

from ..clusters import NODES, say, started
from ..report import Figures, markdown, number
from ..tpcc import runs
from ..tpcc.in_balsa import InBalsa, Nodes
from ..tpcc.in_postgres import InPostgres
from ..tpcc.runs import PEER
from ..tpcc.side import CACHE_MIB, Size
from . import checks, network
from .machines import Machines
from .servers import EqualBalsa, EqualPostgres


class EqualNodes(EqualBalsa, Nodes):
    def serve(self, stack: contextlib.ExitStack) -> None:
        """Only `balsa up` writes a file of endpoints, so this does not wait for one."""
        started(stack, self)
        self.wait_until_deployed()


class InEqualBalsa(InBalsa):
    def new_nodes(self, stack: contextlib.ExitStack) -> Nodes:
        self.machines = Machines(stack, network.enter(stack, len(NODES)))
        nodes = EqualNodes(self.directory)
        nodes.place(self.machines)
        return nodes


class InEqualPostgres(InPostgres):
    def new_servers(self, stack: contextlib.ExitStack, directory: Path) -> EqualPostgres:
        self.machines = Machines(stack, network.enter(stack, len(NODES)))
        postgres = EqualPostgres(str(directory), 0, CACHE_MIB)
        postgres.place(self.machines)
        return postgres


EqualSide = InEqualBalsa | InEqualPostgres


def start(
    stack: contextlib.ExitStack, name: str, keep: Path, size: Size, seconds: int
) -> EqualSide:
    if name == PEER:
        return InEqualPostgres(stack, keep, size, seconds)
    return InEqualBalsa(stack, keep, size, name)


def window(side: EqualSide, size: Size, seconds: int, cores: float) -> Figures:
    command = runs.command(side, size, seconds)
    # Each new connection to PostgreSQL plans its statements. Within the limit, that would outlast
    # the generator's warm-up.
    side.machines.limit(1)
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as generator:
        assert generator.stdout
        generator.stdout.readline()
        side.machines.limit(cores)
        checkpoints = side.checkpoints()
        figures = side.machines.observe(generator)
    return figures | {"checkpoints": side.checkpoints() - checkpoints}


def one_run(cores: float, name: str, side: EqualSide, size: Size, seconds: int) -> Figures:
    first_ids = side.next_order_ids()
    side.begin_cycle()
    side.machines.limit(cores)
    warmup = runs.send(side, size, runs.short_seconds(seconds))

    windows = {}
    for part, factor in checks.PARTS_OF_LIMIT.items():
        say(f"{name}: measuring for {seconds} s with {cores * factor} cores")
        windows[part] = window(side, size, seconds, cores * factor)
        runs.report_window(name, windows[part])

    side.machines.limit(1)
    runs.check_rows(name, side, first_ids, [warmup, *windows.values()])
    return {part: [figures] for part, figures in windows.items()}


def measure(args: argparse.Namespace) -> Iterator[Figures]:
    # Where limits cannot work, the error should come before the minutes that loading takes.
    with contextlib.ExitStack() as stack:
        Machines(stack, network.enter(stack, 1))
    return runs.all_runs(args, start, functools.partial(one_run, args.equal_cpu / 100))


def ratio_cells(ours: Figures, theirs: Figures) -> list[str]:
    """With the whole limit and with half of it."""
    return [
        number(runs.per_minute(ours[part][0]) / runs.per_minute(theirs[part][0]), 2)
        for part in checks.PARTS_OF_LIMIT
    ]


def tables(sizes: Figures) -> str:
    rows = [["warehouses", "system", "new orders a minute", f"÷ {PEER}", "at half the limit"]]
    rows[0] += ["busiest server, µs", "p99, ms", "checkpoints"]
    for warehouses, systems in sizes.items():
        for at, (name, rounds) in enumerate(systems.items()):
            [row] = rounds["whole"]
            head = ["" if at else warehouses, name, number(runs.per_minute(row))]
            has_ratio = name != PEER and PEER in systems
            leads = ratio_cells(rounds, systems[PEER]) if has_ratio else ["", ""]
            costs = [number(row["busiest_us"]), number(row["p99_ms"], 1), str(row["checkpoints"])]
            rows.append([*head, *leads, *costs])
    return f"{markdown(rows)}\n\n{checks.table('warehouses', sizes)}"
