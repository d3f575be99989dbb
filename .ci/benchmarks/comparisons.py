"""The comparisons that start clusters of their own, and their options."""

import argparse
from collections.abc import Iterator

from . import archive, etcd_api, failover, keys, large, reach, transfers
from .report import Figures

# By their names in target/bench.json: the loads of each, and what measures and prints them.
COMPARISONS = {
    "transfers": (list(transfers.LOADS), transfers.measure),
    "keys": (["keys"], keys.measure),
    "archive": ([archive.RATE], archive.rate),
    "archive-memory": ([archive.MEMORY], archive.memory),
    "calls": (["calls"], reach.calls),
    "effects": (["effects"], reach.effects),
    "failover": (["failover"], failover.measure),
    "etcd-api": ([*etcd_api.LOADS, etcd_api.KUBERNETES], etcd_api.measure),
    "large": (list(large.LOADS), large.measure),
}
NAMES = [load for loads, _ in COMPARISONS.values() for load in loads]


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be at least 1")
    return int(text)


def add_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument
    others = ["etcd", "postgres"]
    text = "what to compare with; without a name, Balsa runs alone; default: both"
    add("--against", nargs="*", choices=others, default=others, help=text)
    add("--archive", metavar="URL", help="a bucket for archives, which stay; default: a directory")
    for option, name in [("--ledger", "ledger"), ("--etcd-module", "etcd"), ("--relay", "relay")]:
        built = f"target/wasm/wasm32-wasip1/wasm/{name}.wasm"
        add(option, default=built, metavar="FILE", help="default: that of `make bench`")
    for option, default, text in [
        ("--long-seconds", 12, "of each measurement of transfers, etcd's API and 10M; effects 3N"),
        ("--keys-seconds", 300, "of the loads `keys` and `etcd-kubernetes`"),
        ("--accounts", 100_000, "for transfers"),
        ("--large-keys", 10_000_000, "of the 10M loads"),
    ]:
        add(option, type=positive, default=default, metavar="N", help=f"{text}; default: {default}")


def measure(args: argparse.Namespace) -> Iterator[tuple[str, Figures]]:
    for name, (loads, compare) in COMPARISONS.items():
        if set(loads) & set(args.loads):
            yield name, compare(args)
