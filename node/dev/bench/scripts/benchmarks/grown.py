"""A ledger that grows beyond a small cache, minute by minute. PostgreSQL runs after Balsa."""

import argparse
import contextlib
import math
import os
from collections.abc import Iterator
from pathlib import Path

from .clusters import NODES, SMALL_CACHE, Balsa, scratch, started
from .postgres import Postgres, start_postgres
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


def measure(args: argparse.Namespace) -> Iterator[Figures]:
    with contextlib.ExitStack() as stack:
        balsa = Balsa(scratch(stack))
        balsa.env["BALSA_STORAGE__CACHE_BYTES"] = SMALL_CACHE
        ledger = Ledger(started(stack, balsa, "--module", args.ledger), args.accounts)
        systems = {ledger.name: minutes(ledger, args)}
        mib = math.ceil(max(balsa.peak_memory()))
        sizes = {"memory_mib": mib, "disk_mib": max(balsa.disk())}
    yield {"systems": systems, **sizes}
    with contextlib.ExitStack() as stack:
        if "postgres" in args.against and (postgres := start_postgres(stack, args.accounts, mib)):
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
    return {"grown": f"{table}\n\n{sizes}\n{failed} transfers failed."}
