"""A module with invoices, and the cost of commands of `balsa`."""

import contextlib
import os
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from .clusters import Cluster, run, say, start_balsa

SOURCES = Path(__file__).resolve().parents[2] / "billing"


class Cost(NamedTuple):
    seconds: float
    peak_mib: float


def measure(*words: str | Path) -> Cost:
    """Of one run of `balsa`, without the nodes."""
    begun = time.monotonic()
    with subprocess.Popen(["balsa", *words], stdout=subprocess.DEVNULL) as process:
        _, status, usage = os.wait4(process.pid, 0)
    if status:
        sys.exit(f"error: balsa {words[0]} has failed")
    cost = Cost(time.monotonic() - begun, usage.ru_maxrss / 1024)
    say(f"{words[0]}: {cost.seconds:.1f} s")
    return cost


def build(project: Path) -> str:
    run("balsa", "module", "new", "billing", "--dir", str(project))
    shutil.copy(SOURCES / "billing.proto", project / "proto")
    shutil.copy(SOURCES / "lib.rs", project / "src")
    built = subprocess.check_output(["balsa", "module", "build"], cwd=project, text=True)
    return str(project / built.splitlines()[0])


def serve(stack: contextlib.ExitStack, module: str) -> Cluster:
    cluster = start_balsa(stack, "--module", module)
    cluster.wait("the file of endpoints exists", Path(cluster.directory, "endpoints").exists)
    return cluster


def invoices(count: int) -> Iterator[dict[str, object]]:
    for number in range(1, count + 1):
        yield {
            "id": number,
            "customer": f"customer-{number * 7919 % 10_000}",
            "cents": number * 31 % 100_000,
            "cancelled": number % 10 == 0,
            "note": f"Order {number}, payable within thirty days",
        }
