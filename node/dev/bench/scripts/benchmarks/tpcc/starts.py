"""The first minute after a start of all nodes, against a later minute."""

import argparse
import contextlib
import os
from collections.abc import Iterator
from pathlib import Path

from ..report import Figures, markdown, number
from . import runs
from .in_balsa import InBalsa, Nodes
from .side import Side, Size

WINDOW_SECONDS = 60


class JustStarted(InBalsa):
    """Nodes as after a reboot: neither they nor the kernel have cached their state."""

    def new_nodes(self, stack: contextlib.ExitStack) -> Nodes:
        for path in self.directory.glob("*/state/state.redb"):
            with path.open("rb") as file:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
        return super().new_nodes(stack)

    def wait_for_caches(self) -> None:
        """The load begins at once."""


def start(stack: contextlib.ExitStack, name: str, keep: Path, size: Size, _seconds: int) -> Side:
    return JustStarted(stack, keep, size, name)


def one_run(name: str, side: Side, size: Size, seconds: int) -> Figures:
    seconds = min(seconds, WINDOW_SECONDS)
    first_ids = side.next_order_ids()
    first = runs.window(name, side, size, seconds)
    between = runs.send(side, size, seconds)
    later = runs.window(name, side, size, seconds)

    runs.check_rows(name, side, first_ids, [first, between, later])
    return {"first": first, "later": later}


def measure(args: argparse.Namespace) -> Iterator[Figures]:
    only_rust = argparse.Namespace(**vars(args) | {"tpcc_sides": ["rust"]})
    return runs.all_runs(only_rust, start, one_run)


def tables(sizes: Figures) -> str:
    rows = [["warehouses", "new orders a minute: first window", "third", "first ÷ third"]]
    for warehouses, systems in sizes.items():
        first, later = (runs.per_minute(systems["Rust"][part]) for part in ("first", "later"))
        rows.append([warehouses, number(first), number(later), number(first / later, 2)])
    return markdown(rows)
