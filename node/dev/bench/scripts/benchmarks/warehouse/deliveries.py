"""Delivers each fault under traffic and without it, and then its correction."""

import argparse
import contextlib
import time
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from rig import free_ports

from ..clusters import say, scratch
from . import outcomes, versions
from .clients import Traffic, open_warehouse
from .nodes import Decision, Warehouse
from .outcomes import Outcome
from .rows import CYCLE, Rows
from .versions import Fault

UNDER_TRAFFIC, IDLE, CORRECTED = "under traffic", "idle", "corrected"
# The length of each measurement without a review: one period of the checkpoints.
USUAL_SECONDS = 10


class Delivery(NamedTuple):
    fault: Fault
    how: str
    outcome: Outcome
    # What clients have got instead of a response.
    errors: list[str]
    decision: Decision
    # Latencies just before the review, and during it.
    usual_ms: list[float]
    review_ms: list[float]

    def is_right(self) -> bool:
        return self.outcome.is_right and not self.errors


class Site:
    """A warehouse in use."""

    def __init__(self, stack: contextlib.ExitStack, args: argparse.Namespace, wasm: bytes) -> None:
        say(f"starting three nodes with {args.rows} rows")
        port = args.port or stack.enter_context(free_ports())
        self.nodes = Warehouse(scratch(stack), port, args.binary, wasm)
        stack.callback(self.nodes.close)
        self.nodes.start()

        # Only a follower sees the rare query, so the leader must ask for it.
        rows = Rows(args.rows)
        follower = (self.nodes.leader() + 1) % len(self.nodes.clients)
        open_warehouse(self.nodes.clients[follower], rows)
        self.traffic = Traffic(self.nodes.clients, rows, args.rate)

        # Each rare kind of request has occurred before the first delivery.
        with self.traffic.running(visits=2 * CYCLE):
            self.nodes.finish_work()

    def deliver(self, fault: Fault, how: str, built: bytes) -> Delivery:
        wasm = versions.with_fault(built, "" if how == CORRECTED else fault.name)
        usual: list[float] = []
        review: list[float] = []

        if how == IDLE:
            decision = self.nodes.deliver(wasm)
        else:
            with self.traffic.running():
                if how == UNDER_TRAFFIC:
                    usual = self.usual_latencies()
                decision = self.nodes.deliver(wasm)
                if how == CORRECTED:
                    self.nodes.finish_work()
            review = self.traffic.latencies_ms(decision.begin, decision.end)

        row = decision.row
        outcome = outcomes.of_corrected(row) if how == CORRECTED else outcomes.of_faulty(row, fault)
        errors, self.traffic.errors = self.traffic.errors, []
        return Delivery(fault, how, outcome, errors, decision, usual, review)

    def usual_latencies(self) -> list[float]:
        begin = time.monotonic()
        time.sleep(USUAL_SECONDS)
        return self.traffic.latencies_ms(begin, time.monotonic())


def deliver_all(
    args: argparse.Namespace, language: str, faults: Sequence[Fault]
) -> Iterator[Delivery]:
    releases = {release for fault in faults for release in (fault.replaces(), fault.release)}
    builds = versions.build(args.binary, language, releases)
    # The release that the nodes serve, unless a faulty version may have damaged their rows.
    serving: int | None = None

    with contextlib.ExitStack() as stack:
        for fault in faults:
            for how in (UNDER_TRAFFIC, IDLE, CORRECTED):
                if serving != fault.replaces():
                    stack.close()
                    serving = fault.replaces()
                    site = Site(stack, args, builds[serving])

                delivery = site.deliver(fault, how, builds[fault.release])
                yield delivery

                if "activated" in delivery.decision.row:
                    serving = fault.release if how == CORRECTED else None
