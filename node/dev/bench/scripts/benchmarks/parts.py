"""The parts of a run, in their order. Each starts clusters of its own, and can fail alone."""

import argparse
from collections.abc import Callable, Collection, Iterator
from typing import NamedTuple

from . import (
    archive,
    authentication,
    board,
    busy_pages,
    etcd_api,
    failover,
    fairness,
    grown,
    live,
    middle,
    rates,
    reach,
    restore,
    shop,
    swap,
    threads,
    transfers,
)
from .equal import orders, stores
from .report import Figures, Tables, listing, table
from .tpcc import loading, starts
from .tpcc import runs as tpcc

ROUNDS = "{rounds} rounds"
SHORT = "{rounds} rounds of {seconds} s"
LONG = "{rounds} rounds of {long_seconds} s"
ACCOUNTS = ", {accounts} accounts"
EQUAL = "; each server has {equal_cpu} % of a core"


class Part(NamedTuple):
    loads: Collection[str]
    # A long one yields all its figures so far, which are kept if it fails later.
    measure: Callable[[argparse.Namespace], Figures | Iterator[Figures]]
    # A single table has the name of its part.
    tables: Callable[[Figures], Tables | str]
    # For the line below its tables, with the names of options in braces.
    method: str = ROUNDS


PARTS = {
    "rates": Part(rates.MAIN, rates.main, rates.main_tables, "{fine_rounds} rounds of {seconds} s"),
    "threads": Part(
        ["threads"], threads.measure, threads.tables, SHORT + ", transfers {long_seconds} s"
    ),
    "shop": Part(["shop"], shop.measure, shop.tables, SHORT + ", {customers} customers"),
    "tpcc": Part(["tpcc"], tpcc.measure, tpcc.tables, "One run of {tpcc_seconds} s for each row"),
    "tpcc-start": Part(["tpcc-start"], starts.measure, starts.tables, "One run for each row"),
    "tpcc-import": Part([loading.LOAD], loading.measure, loading.tables),
    "equal-rates": Part(["equal-rates"], stores.measure, stores.tables, SHORT + EQUAL),
    "equal-tpcc": Part(
        ["equal-tpcc"], orders.measure, orders.tables, "One run of {tpcc_seconds} s a row" + EQUAL
    ),
    "transfers": Part(transfers.LOADS, transfers.measure, transfers.tables, LONG + ACCOUNTS),
    "grown": Part(["grown"], grown.measure, grown.tables, "{minute_seconds} s a row" + ACCOUNTS),
    "fairness": Part(["fairness"], fairness.measure, fairness.tables),
    "archive": Part([archive.RATE], archive.rate, table, LONG + ACCOUNTS),
    "archive-memory": Part([archive.MEMORY], archive.memory, archive.memory_tables, "one round"),
    "other-rates": Part(rates.OTHERS, rates.others, table, SHORT),
    "watched": Part(rates.WATCHED, rates.watched, table, SHORT),
    "failover": Part(["failover"], failover.measure, lambda times: listing(times, 3)),
    "restore": Part(restore.LOADS, restore.measure, restore.tables),
    "etcd-api": Part(etcd_api.LOADS, etcd_api.rates, table, SHORT),
    "memory": Part(["memory"], rates.memory, listing, "Range of the three nodes"),
    "authentication": Part(
        ["authentication"], authentication.measure, authentication.tables, SHORT
    ),
    "live": Part(["live"], live.measure, listing, "{fine_rounds} rounds of {seconds} s"),
    "busy-pages": Part(["busy-pages"], busy_pages.measure, busy_pages.tables, "{pages_seconds} s"),
    "board": Part(["board"], board.measure, board.tables, "{long_seconds} notes"),
    "wasm": Part(["wasm"], reach.wasm, lambda times: listing(times, 1)),
    "calls": Part(["calls"], reach.calls, lambda times: listing(times, 1)),
    "effects": Part(["effects"], reach.effects, table, LONG + ", without effects {seconds} s"),
    "etcd-memory": Part(
        [etcd_api.KUBERNETES], etcd_api.memory, listing, "MiB of a node after {keys_seconds} s"
    ),
    "million": Part(rates.MILLION, rates.million, table, LONG),
    "middle": Part(
        [middle.LOAD], middle.measure, middle.tables, ROUNDS + " of twice {long_seconds} s"
    ),
    "swap": Part(["swap"], swap.measure, listing),
}
# --swap selects its load.
LOADS = [load for part in PARTS.values() for load in part.loads if load != "swap"]
# The loads that can run on other hosts.
REMOTE = [*rates.MAIN, "threads", *rates.OTHERS, *rates.WATCHED, *rates.MILLION]
# The loads in docs/reference/performance.md.
PAGE = [
    *rates.MAIN,
    *transfers.LOADS,
    *("shop", "tpcc", "board", middle.LOAD, "threads", "grown", "fairness", archive.RATE),
    *("get-1", "put-1", "stream-3", "put-watched", "live", "busy-pages", "failover"),
    *("etcd-txn", "etcd-range", "memory", "wasm", "calls", "effects"),
    *("get-follower", "put-follower", "put-500-connections", "get-100k", "put-100k"),
    *("equal-rates", "equal-tpcc", "tpcc-start", loading.LOAD, *restore.LOADS),
    "authentication",
]
