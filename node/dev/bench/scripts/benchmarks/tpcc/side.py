"""What the benchmark needs from each system, and the directory in which loaded rows wait."""

import shutil
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple, Protocol

from ..clusters import run, say
from .sample import Transaction

# Each server of both systems gets this cache, which has room for all rows of eight warehouses.
CACHE_MIB = 2048


class Size(NamedTuple):
    warehouses: int
    # Divides the numbers of items, customers and orders, for `--quick`.
    shrink: int

    def options(self) -> list[str]:
        return [f"--warehouses={self.warehouses}", f"--shrink={self.shrink}"]

    def name(self, kind: str) -> str:
        """Of a kept directory with rows of this size."""
        return f"{kind}-{self.warehouses}" + (f"-shrunk-{self.shrink}" if self.shrink > 1 else "")


class Side(Protocol):
    """Three running servers with the first rows, whose caches are full."""

    def target(self) -> list[str]:
        """The options with which balsa-bench reaches the leader."""

    def pids(self) -> list[int]:
        """The leader is the first."""

    def responses(self, transactions: list[Transaction]) -> list[object]:
        """Runs the transactions one after the other, and returns each response as JSON."""

    def cpu_seconds(self) -> float:
        """Of all servers."""

    def begin_cycle(self) -> None:
        """Is called just before the warm-up, from which the next checkpoint is timed."""

    def checkpoints(self) -> int:
        """How many checkpoints the leader has finished."""

    def next_order_ids(self) -> int:
        """Their sum over all districts, which grows by one with each stored order."""

    def check_conditions(self) -> None:
        """Exits if a consistency condition is broken. It may stop the servers."""


def kept(path: Path, fill: Callable[[Path], object]) -> Path:
    """Fills a directory unless it exists. An interrupted attempt leaves no such directory."""
    if not path.exists():
        draft = path.with_name(f"{path.name}.new")
        shutil.rmtree(draft, ignore_errors=True)
        draft.mkdir(parents=True)
        fill(draft)
        draft.rename(path)
    return path


def rows(keep: Path, size: Size) -> Path:
    """The directory with the CSV file of each table."""

    def write(directory: Path) -> None:
        say(f"writing the rows of {size.warehouses} warehouses")
        run("balsa-bench", "tpcc", "rows", str(directory), *size.options())

    return kept(keep / size.name("rows"), write)


def copy(source: Path, target: Path) -> None:
    """Copies the contents of a directory, with their owners and their holes."""
    run("cp", "--archive", f"{source}/.", str(target))
