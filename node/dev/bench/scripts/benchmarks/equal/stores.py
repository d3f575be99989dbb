"""Puts and gets of the key/value store against etcd, with equal limits."""

import argparse
import contextlib
from collections.abc import Iterator

from .. import rates
from ..clusters import NODES, etcd_binary, say, scratch, started, turns
from ..report import Figures, markdown, number, ratios, spreads, with_range
from . import checks, network
from .machines import Machines
from .servers import EqualBalsa, EqualEtcd

LOADS = rates.MAIN | rates.OTHERS | rates.WATCHED

Store = EqualBalsa | EqualEtcd


def start(stack: contextlib.ExitStack, args: argparse.Namespace) -> list[Store]:
    stores: list[Store] = [EqualBalsa(scratch(stack))]
    if "etcd" in args.against and (binary := etcd_binary()):
        stores.append(EqualEtcd(scratch(stack), binary))

    hosts = network.enter(stack, len(stores) * len(NODES))
    for at, store in enumerate(stores):
        store.place(Machines(stack, hosts[at :: len(stores)]))
        started(stack, store).fill(10_000)
    return stores


def turn(store: Store, load: str, cores: float, seconds: int) -> Figures:
    store.machines.limit(cores)
    figures = store.machines.observe(store.begin(load, LOADS[load], seconds))
    say(f"{store.name}: {load}: {figures['per_second']:.0f} requests/s with {cores} cores")
    return figures


def measure(args: argparse.Namespace) -> Iterator[Figures]:
    results: Figures = {}
    with contextlib.ExitStack() as stack:
        stores = start(stack, args)
        setups = [(store, part) for store in stores for part in checks.PARTS_OF_LIMIT]
        for load in args.equal_loads:
            for store in stores:
                store.fill_for(load, 10_000)
            systems: Figures = {store.name: {} for store in stores}
            for store, part in turns(setups, args.rounds):
                cores = args.equal_cpu / 100 * checks.PARTS_OF_LIMIT[part]
                figures = turn(store, load, cores, args.seconds)
                systems[store.name].setdefault(part, []).append(figures)
            results[load] = systems
            yield results


def ratio_cells(ours: Figures, theirs: Figures) -> list[str]:
    """With the whole limit and with half of it. They differ if throttling favours one system."""
    spread = (ratios(ours[part], theirs[part], "per_second") for part in checks.PARTS_OF_LIMIT)
    return [with_range(each, 2) for each in spread]


def tables(loads: Figures) -> str:
    rows = [["load", "system", "per second", "ratio", "ratio at half the limit"]]
    rows[0] += ["p50, ms", "p99, ms", "busiest server, µs", "errors"]
    for load, systems in loads.items():
        for name, rounds in systems.items():
            row = spreads(rounds["whole"])
            head = [load if name == "Balsa" else "", name, with_range(row["per_second"])]
            leads = ["", ""] if name == "Balsa" else ratio_cells(systems["Balsa"], rounds)
            times = [number(row[figure]["median"], 1) for figure in ("p50_ms", "p99_ms")]
            rest = [number(row["busiest_us"]["median"]), number(row["errors"]["max"])]
            rows.append([*head, *leads, *times, *rest])
    return f"{markdown(rows)}\n\n{checks.table('load', loads)}"
