"""How long changes of modules keep clients waiting, for `make bench-swap`."""

import argparse
import contextlib
import json
import os
import signal
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path

from .clusters import Cluster, output, say, start_balsa
from .report import Figures, spread

KVSTORE = "k8s/base/kvstore.wasm"

Events = Mapping[str, Callable[[], None]]
Spreads = Iterator[tuple[str, dict[str, float]]]


def stalls(balsa: Cluster, keys: int, rounds: int, events: Events) -> Spreads:
    """How long events delay the puts of a hundred clients, each with one in flight."""
    balsa.fill(keys)
    load = f"load --in-flight=100 --connections=100 --keys={keys} --duration=1h".split()
    for name, event in events.items():
        figures = []
        for _ in range(rounds):
            say(f"puts {name}")
            process = balsa.bench(*load)
            event()
            balsa.command("put", "key", "value")  # The delayed puts are applied before this one.
            process.send_signal(signal.SIGINT)
            figures.append(json.loads(output(process)))
        yield f"ms without a put {name}", spread(each["stall_ms"] for each in figures)
        yield f"ms of the slowest put {name}", spread(each["max_ms"] for each in figures)


def swap_stalls(balsa: Cluster, modules: str, rounds: int) -> Spreads:
    """Stalls with few keys, because migrations have limits."""
    events = {
        "while a module is replaced": lambda: replace_module(balsa),
        "during a migration": lambda: replace_module(balsa, f"{modules}/kvstore_wasm.wasm"),
    }
    yield from stalls(balsa, 10_000, rounds, events)
    other = f"{modules}/hostile.wasm"
    fill_other(balsa, other)
    events = {"while another module is migrated in steps": lambda: migrate_in_steps(balsa, other)}
    yield from stalls(balsa, 10_000, rounds, events)


def fill_other(balsa: Cluster, module: str) -> None:
    """Activates another module, with a million rows. Its next versions rewrite them in steps."""
    say("writing a million rows of another module")
    replace_module(balsa, module)
    for first in range(0, 1_000_000, 10_000):
        rows = {"first": first, "count": 10_000, "valueBytes": 256}
        balsa.command("call", "Hostile/PutMany", json.dumps(rows))
    # The key "migrate" and the value "backfill", in base64.
    balsa.command("call", "Hostile/Put", '{"key": "bWlncmF0ZQ==", "value": "YmFja2ZpbGw="}')


def migrate_in_steps(balsa: Cluster, module: str) -> None:
    """Replaces the other module, and waits for its last step: until then it answers no calls."""
    replace_module(balsa, module)
    balsa.command("call", "--timeout=1h", "Hostile/Total")


def salted(wasm: bytes) -> bytes:
    """The same code with another hash."""
    # A custom section: its id, size, the size of its name, name, data.
    return wasm + b"\0\x0d\4salt" + os.urandom(8)


def replace_module(balsa: Cluster, module: str = KVSTORE, *options: str) -> None:
    """Activates a copy of a module with another hash."""
    with tempfile.NamedTemporaryFile(suffix=".wasm") as copy:
        copy.write(salted(Path(module).read_bytes()))
        copy.flush()
        balsa.operate("module", "push", copy.name, *options)


def measure(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        return dict(swap_stalls(start_balsa(stack), args.swap, args.rounds))
