"""One run for each size and system, and the table of all runs."""

import argparse
import contextlib
import json
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import TypeVar

from .. import postgres
from ..clusters import output, run, say, scratch
from ..report import Figures, markdown, number
from . import in_balsa, in_postgres, sample
from .side import Side, Size

PEER = "PostgreSQL"
NAMES = {"postgres": PEER, "rust": "Rust", "typescript": "TypeScript"}
SIDES = list(NAMES)
IDLE_SECONDS = 2
# So few queries a second hardly ever meet. They arrive in the same way as those at half load.
IDLE_RATE = 200
# The warm-up and the load at half the rate each last this part of the measured window.
SHORT_PART = 1 / 5

S = TypeVar("S", bound=Side)


def short_seconds(seconds: int) -> int:
    return max(IDLE_SECONDS, round(seconds * SHORT_PART))


def command(side: Side, size: Size, seconds: int, *options: str) -> list[str]:
    options = (*side.target(), *size.options(), f"--duration={seconds}s", *options)
    return ["balsa-bench", "tpcc", "load", *options]


def send(side: Side, size: Size, seconds: int, *options: str) -> Figures:
    return dict(json.loads(run(*command(side, size, seconds, *options)).splitlines()[-1]))


def window(name: str, side: Side, size: Size, seconds: int) -> Figures:
    """The figures at full load."""
    pids = ",".join(map(str, side.pids()))
    with subprocess.Popen(command(side, size, seconds), stdout=subprocess.PIPE, text=True) as load:
        assert load.stdout
        load.stdout.readline()
        cpu, checkpoints = side.cpu_seconds(), side.checkpoints()
        say(f"{name}: measuring for {seconds} s; process ids, the leader first: {pids}")
        figures: Figures = json.loads(output(load))
    figures["checkpoints"] = side.checkpoints() - checkpoints
    figures["cpu_us"] = (side.cpu_seconds() - cpu) / figures["answered"] * 1e6
    return figures


def per_minute(figures: Figures) -> float:
    """New orders. As in the specification, the orders that are meant to roll back count too."""
    return float(figures["NewOrder"]["per_second"] * 60)


def report_window(name: str, figures: Figures) -> None:
    say(
        f"{name}: {per_minute(figures):.0f} new orders a minute, {figures['cpu_us']:.0f} µs of CPU"
        f" for a transaction, {figures['checkpoints']} checkpoints"
    )
    if not figures["checkpoints"]:
        say(f"{name}: this rate is too high, because the window was too short for a checkpoint")


def check_orders(name: str, stored: int, loads: list[Figures]) -> None:
    acknowledged = sum(load["acknowledged_orders"] for load in loads)
    if stored != acknowledged:
        sys.exit(f"error: {name} has stored {stored} new orders, but acknowledged {acknowledged}")


def check_rows(name: str, side: Side, first_ids: int, loads: list[Figures]) -> None:
    say(f"{name}: checking the stored orders and the consistency conditions")
    check_orders(name, side.next_order_ids() - first_ids, loads)
    side.check_conditions()
    say(f"{name}: all checks have passed")


def one_run(name: str, side: Side, size: Size, seconds: int) -> Figures:
    first_ids = side.next_order_ids()
    idle = send(side, size, IDLE_SECONDS, f"--rate={IDLE_RATE}", "--only-order-status")
    side.begin_cycle()
    warmup = send(side, size, short_seconds(seconds))
    full = window(name, side, size, seconds)
    report_window(name, full)
    half = send(side, size, short_seconds(seconds), f"--rate={round(full['per_second'] / 2)}")

    check_rows(name, side, first_ids, [warmup, full, half])
    return {"per_minute": per_minute(full), "idle": idle, "half": half, "full": full}


def start(stack: contextlib.ExitStack, name: str, keep: Path, size: Size, seconds: int) -> Side:
    if name == PEER:
        return in_postgres.InPostgres(stack, keep, size, seconds)
    return in_balsa.InBalsa(stack, keep, size, name)


def directory_to_keep(stack: contextlib.ExitStack, args: argparse.Namespace) -> Path:
    """That of `--tpcc-keep`, or else one that is deleted when the stack closes."""
    keep = Path(args.tpcc_keep or scratch(stack)).absolute()
    keep.mkdir(parents=True, exist_ok=True)
    # PostgreSQL may run as another user, who must be able to enter the directory.
    keep.chmod(keep.stat().st_mode | 0o011)
    return keep


def measure(args: argparse.Namespace) -> Iterator[Figures]:
    return all_runs(args, start, one_run)


def all_runs(
    args: argparse.Namespace,
    start: Callable[[contextlib.ExitStack, str, Path, Size, int], S],
    one_run: Callable[[str, S, Size, int], Figures],
) -> Iterator[Figures]:
    """The results of `one_run` so far, by size and system."""
    names = [name for side, name in NAMES.items() if side in args.tpcc_sides]
    if PEER in names and not ("postgres" in args.against and postgres.install()):
        names.remove(PEER)
    figures: Figures = {}
    with contextlib.ExitStack() as outer:
        keep = directory_to_keep(outer, args)
        for warehouses in args.tpcc_warehouses:
            size = Size(warehouses, args.tpcc_shrink)
            # Loading comes first, so that the runs that are compared follow each other closely.
            for name in names:
                if name == PEER:
                    in_postgres.prepare(keep, size)
                else:
                    in_balsa.prepare(keep, size, name)
            sent, responses = sample.transactions(warehouses), {}
            for name in [] if args.tpcc_prepare else names:
                with contextlib.ExitStack() as stack:
                    side = start(stack, name, keep, size, args.tpcc_seconds)
                    responses[name] = side.responses(sent)
                    sample.check_same(sent, responses)
                    title = f"{name}, {warehouses} warehouses"
                    result = one_run(title, side, size, args.tpcc_seconds)
                figures.setdefault(str(warehouses), {})[name] = result
                yield figures


def tables(sizes: Figures) -> str:
    rates = [["warehouses", "system", "new orders a minute", f"÷ {PEER}"]]
    rates[0] += ["CPU, µs", "p99, ms", "checkpoints"]
    reads = [["warehouses", "system", "Order-Status, ms: idle", "half load", "full load"]]
    reads[0] += ["half ÷ idle"]
    for warehouses, systems in sizes.items():
        for at, (name, row) in enumerate(systems.items()):
            head, rate, full = ["" if at else warehouses, name], row["per_minute"], row["full"]
            has_ratio = name != PEER and PEER in systems
            ratio = number(rate / systems[PEER]["per_minute"], 2) if has_ratio else ""
            costs = [number(full["cpu_us"]), number(full["p99_ms"], 1), str(full["checkpoints"])]
            rates.append([*head, number(rate), ratio, *costs])
            ms = [row[load]["OrderStatus"]["p50_ms"] for load in ("idle", "half", "full")]
            reads.append([*head, *(number(each, 2) for each in ms), number(ms[1] / ms[0], 1)])
    return f"{markdown(rates)}\n\n{markdown(reads)}"
