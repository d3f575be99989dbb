"""The cost of WebAssembly; and of calls and effects, with the module in node/dev/bench/relay."""

import argparse
import contextlib
import json

from .clusters import OTHER_PORT, run, start_balsa
from .report import Figures, spreads, with_ratios

LOAD = "effects --in-flight=256 --connections=4"


def in_one_process(rounds: int, command: list[str], titles: dict[str, str]) -> Figures:
    times = spreads([json.loads(run("balsa-bench", *command)) for _ in range(rounds)])
    return {f"µs to apply a put {title}": times[figure] for figure, title in titles.items()}


def wasm(args: argparse.Namespace) -> Figures:
    titles = {"module_us": "with the module", "native_us": "with native code"}
    return in_one_process(args.rounds, ["apply"], titles)


def calls(args: argparse.Namespace) -> Figures:
    titles = {
        "call_us": "as a call",
        "command_us": "as a command",
        "keyed_us": "as a command with an idempotency key",
    }
    return in_one_process(args.rounds, ["calls", args.relay], titles)


def effects(args: argparse.Namespace) -> Figures:
    with_effects, without = [], []
    with contextlib.ExitStack() as stack:
        sink = f"sink=http://127.0.0.1:{OTHER_PORT}"
        balsa = start_balsa(stack, "--module", args.relay, "--target", sink)
        for _ in range(args.rounds):
            load = f"{LOAD} --sink={OTHER_PORT}"
            with_effects.append(balsa.measure("effects", load, args.long_seconds))
            without.append(balsa.measure("no effects", LOAD, args.seconds))
    return with_ratios({"effects": {"Balsa": with_effects, "without effects": without}})
