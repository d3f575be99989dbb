"""A ledger that grows within the memory of k8s/base, minute by minute. PostgreSQL runs second."""

import argparse
import contextlib
import math
import os
from collections.abc import Iterator
from pathlib import Path

from .clusters import NODES, say, scratch, started
from .cold.groups import Groups
from .cold.in_postgres import Limited
from .pods import MEMORY_MIB, Pods
from .postgres import Postgres, install
from .report import Figures, Tables, markdown, number
from .transfers import IN_FLIGHT, Ledger, check_books

# The rest of a minute is the warm-up of its clients.
SECONDS = 59


def written_bytes() -> int:
    """To the nodes' disk; 0 if their file system does not name one.

    /proc/PID/io counts whole folios of the page cache: up to 2 MiB for a write of one page.
    """
    device = os.stat("target").st_dev
    counters = Path(f"/sys/dev/block/{os.major(device)}:{os.minor(device)}/stat")
    return int(counters.read_text().split()[6]) * 512 if counters.exists() else 0


def minutes(system: Ledger | Postgres, args: argparse.Namespace) -> list[Figures]:
    os.sync()
    rows, written = [], written_bytes()
    for minute in range(args.minutes):
        row = system.measure(f"minute {minute + 1}", 0, IN_FLIGHT, args.minute_seconds)
        before, written = written, written_bytes()
        rows.append(row | {"kb": (written - before) / len(NODES) / row["acknowledged"] / 1000})
    check_books(system, args.accounts, rows)
    return rows


def start_postgres(stack: contextlib.ExitStack, accounts: int, is_limited: bool) -> Postgres:
    say("starting PostgreSQL")
    # A quarter for its buffers, as its manual advises.
    postgres = Limited(scratch(stack), accounts, MEMORY_MIB // 4)
    if is_limited:
        postgres.groups = Groups(stack, len(NODES), MEMORY_MIB).paths
    stack.callback(postgres.stop)
    postgres.start()
    return postgres


def measure(args: argparse.Namespace) -> Iterator[Figures]:
    with contextlib.ExitStack() as stack:
        balsa = Pods(stack)
        balsa.config["module"] = [{"name": "ledger", "path": str(Path(args.ledger).resolve())}]
        balsa.write_config()
        ledger = Ledger(started(stack, balsa), args.accounts)
        systems = {ledger.name: minutes(ledger, args)}
        mib = math.ceil(max(balsa.peak_memory()))
        sizes = {"memory_mib": mib, "disk_mib": max(balsa.disk()), "is_limited": balsa.is_limited}
    yield {"systems": systems, **sizes}
    if "postgres" in args.against and install():
        with contextlib.ExitStack() as stack:
            postgres = start_postgres(stack, args.accounts, balsa.is_limited)
            yield {"systems": systems | {postgres.name: minutes(postgres, args)}, **sizes}


def tables(figures: Figures) -> Tables:
    systems = figures["systems"]
    columns = [["minute", *(str(at + 1) for at in range(len(systems["Balsa"]))), "last / first"]]
    for name, rows in systems.items():
        rates = [row["per_second"] for row in rows]
        columns.append([f"{name}, /s", *map(number, rates), f"{rates[-1] / rates[0] * 100:.0f} %"])
        for title, figure in [("p99, ms", "p99_ms"), ("KB written", "kb")]:
            cells = [number(row[figure], 1) if row[figure] else "–" for row in rows]
            columns.append([title, *cells, ""])
        if name != "Balsa":
            pairs = zip(systems["Balsa"], rates, strict=True)
            columns.append(["ratio", *(number(our["per_second"] / r, 2) for our, r in pairs), ""])
    table = markdown([list(row) for row in zip(*columns, strict=True)])
    memory, disk = number(figures["memory_mib"]), number(figures["disk_mib"])
    failed = number(sum(row["failed"] for row in systems["Balsa"]))
    sizes = f"A node of Balsa peaked at {memory} MiB of memory, and ended with {disk} MiB on disk."
    how = "was enforced" if figures["is_limited"] else "could not be enforced"
    limit = f"The limit of {MEMORY_MIB} MiB for each server {how}."
    return {"grown": f"{table}\n\n{sizes}\n{limit} {failed} transfers failed."}
