"""Calls between modules, and effects, with the module in node/bench/relay."""

import argparse
import contextlib
import json

from .clusters import OTHER_PORT, run, start_balsa
from .report import Figures, spread, spreads, table, with_range, with_ratios

LOAD = "effects --in-flight=256 --connections=4"


def calls(args: argparse.Namespace) -> Figures:
    rounds = [json.loads(run("balsa-bench", "calls", args.relay)) for _ in range(args.rounds)]
    times = spreads(rounds)
    print(f"µs to apply a put as a call: {with_range(times['call_us'], 1)}")
    for figure, name in [("command_us", "without"), ("keyed_us", "with")]:
        ratio = with_range(spread(each["call_us"] / each[figure] for each in rounds), 2)
        print(f"as a command {name} a key: {with_range(times[figure], 1)}; call / command: {ratio}")
    return times


def effects(args: argparse.Namespace) -> Figures:
    with_effects, without = [], []
    with contextlib.ExitStack() as stack:
        sink = f"sink=http://127.0.0.1:{OTHER_PORT}"
        balsa = start_balsa(stack, "--module", args.relay, "--target", sink)
        for _ in range(args.rounds):
            load = f"{LOAD} --sink={OTHER_PORT}"
            with_effects.append(balsa.measure("effects", load, 3 * args.long_seconds))
            without.append(balsa.measure("no effects", LOAD, args.long_seconds))
    loads = with_ratios({"effects": {"Balsa": with_effects, "without effects": without}})
    print(table(loads))
    return loads
