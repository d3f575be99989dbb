"""Transfers of modules/ledger with idempotency keys, and the same work in PostgreSQL and etcd."""

import argparse
import contextlib
import json
import sys

from .clusters import CHECKPOINT_SECONDS, Cluster, run, say, start_balsa, start_etcd
from .postgres import Postgres, start_postgres
from .report import Figures, Rounds, Tables, number, picture, table, with_ratios

# Exponents of Zipf's distribution.
LOADS = {"transfers": 0.0, "transfers-contended": 1.5}
IN_FLIGHT = 64


class Ledger:
    """Accounts in Balsa or etcd."""

    def __init__(self, cluster: Cluster, accounts: int) -> None:
        self.cluster, self.name, self.accounts = cluster, cluster.name, f"--accounts={accounts}"
        say(f"{self.name}: opening {accounts} accounts")
        self.ask("open", self.accounts, "--in-flight=256")

    def ask(self, *words: str) -> Figures:
        target = ["--endpoints", self.cluster.endpoints([self.cluster.leader()])]
        answer = run("balsa-bench", "transfers", *words, *target, *self.cluster.options)
        return dict(json.loads(answer))

    def measure(self, load: str, zipf: float, in_flight: int, seconds: int) -> Figures:
        options = f"transfers load {self.accounts} --zipf={zipf} --in-flight={in_flight}"
        return self.cluster.measure(load, options, seconds)

    def totals(self) -> Figures:
        return self.ask("totals")


def adds_up(totals: Figures, accounts: int, rounds: list[Figures]) -> bool:
    """Whether no money is lost, and each transfer has two postings. A failed one may have none."""
    least = sum(each["acknowledged"] for each in rounds)
    most = least + sum(each["failed"] for each in rounds)
    is_balanced = (totals["accounts"], totals["balance"]) == (accounts, 0)
    return is_balanced and totals["postings"] in range(2 * least, 2 * most + 1, 2)


def check_books(system: Ledger | Postgres, accounts: int, sent: list[Figures]) -> None:
    totals = system.totals()
    if not adds_up(totals, accounts, sent):
        sys.exit(f"error: the books of {system.name} do not add up: {totals} after {sent}")
    say(f"{system.name}: the books add up: {totals}")


def measure(args: argparse.Namespace) -> Figures:
    results: Rounds = {load: {} for load in LOADS if load in args.loads}
    with contextlib.ExitStack() as stack:
        balsa = start_balsa(stack, "--module", args.ledger)
        systems: list[Ledger | Postgres] = [Ledger(balsa, args.accounts)]
        if "postgres" in args.against and (postgres := start_postgres(stack, args.accounts)):
            systems.append(postgres)
        if "etcd" in args.against and (etcd := start_etcd(stack)):
            systems.append(Ledger(etcd, args.accounts))
        for at in range(args.rounds):
            say(f"round {at + 1} of {args.rounds}")
            for system in systems:
                for load, rounds in results.items():
                    figures = system.measure(load, LOADS[load], IN_FLIGHT, args.long_seconds)
                    rounds.setdefault(system.name, []).append(figures)
                if system.name == "Balsa" and len(systems) > 1:
                    balsa.settle(min(args.long_seconds, CHECKPOINT_SECONDS))
        for system in systems:
            sent = [each for rounds in results.values() for each in rounds[system.name]]
            check_books(system, args.accounts, sent)
    return {"accounts": args.accounts, "loads": with_ratios(results)}


def tables(figures: Figures) -> Tables:
    accounts, groups = number(figures["accounts"]), {}
    for load, rows in figures["loads"].items():
        choice = f"a few of them in most transfers (Zipf {LOADS[load]})"
        groups[f"{accounts} accounts, {choice if LOADS[load] else 'uniform'}"] = rows
    drawn = picture("Transfers per second, exactly once", groups)
    return {"transfers": table(figures["loads"]), "transfers.svg": drawn}
