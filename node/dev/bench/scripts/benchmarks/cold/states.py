"""The states, each in an image that is filled once and never changed."""

import argparse
import json
import shutil
import subprocess
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

from ..clusters import output, run, say
from . import disks
from .groups import Groups
from .nodes import LEDGER_MODULES, Nodes

# About what each takes of the state file. The tables show its real size.
ROW_BYTES = {"keys": 310, "accounts": 245}
ACCOUNTS_PER_COMMAND = 200
# The kind of rows, and the words for balsa-bench.
LOADS = {
    "puts": ("keys", "load --idempotency-keys"),
    "gets": ("keys", "load --puts=0"),
    "transfers": ("accounts", "transfers load"),
}


@dataclass
class State:
    image: Path
    rows: int
    mib: int


def rows_in(kind: str, mib: int) -> int:
    return (mib << 20) // ROW_BYTES[kind]


def words(load: str, rows: int, in_flight: int) -> str:
    kind, command = LOADS[load]
    return f"{command} --{kind}={rows} --in-flight={in_flight}"


def open_accounts(nodes: Nodes, count: int) -> None:
    starts = range(0, count, ACCOUNTS_PER_COMMAND)
    requests = ({"start": it, "end": min(it + ACCOUNTS_PER_COMMAND, count)} for it in starts)
    lines = "\n".join(map(json.dumps, requests))
    command = nodes.as_client("call", "Opener/Open", "-", "--timeout=7200s")
    subprocess.run(command, input=lines, text=True, check=True, stdout=subprocess.DEVNULL)


def fill(args: argparse.Namespace, kind: str, rows: int, image: Path) -> int:
    """Returns the MiB of the state file, without its holes."""
    say(f"writing {rows} {kind}")
    # With room for three nodes, their snapshots and their logs.
    disks.create(image, 8 * args.state_mib + 16384)
    with ExitStack() as stack:
        place = disks.mount(stack, disks.loop(stack, image, "--direct-io=on"), "discard")
        if kind == "accounts":
            for name in LEDGER_MODULES:
                shutil.copy(args.modules / f"{name}.wasm", place)
        nodes = Nodes(stack, args.baseline or args.binary, place, Groups(stack, 0, 0))
        nodes.config["storage"] |= {"cache_bytes": "1 GiB"}
        nodes.config["raft"] = {"keep_log_bytes": "0 B"}
        nodes.start()
        if kind == "accounts":
            open_accounts(nodes, rows)
        else:
            output(nodes.bench(f"fill --batches --in-flight=16 --keys={rows}"))
        nodes.stop()
        run("sync", "--file-system", str(place))
        run("fstrim", str(place))
        return (nodes.data(0) / "state/state.redb").stat().st_blocks * 512 >> 20


def state(args: argparse.Namespace, kind: str) -> State:
    image = args.keep / f"{kind}-{args.state_mib}.ext4"
    # It is written last, so an interrupted fill begins again.
    note = image.with_suffix(".json")
    if not (note.exists() and image.exists()):
        note.unlink(missing_ok=True)
        rows = rows_in(kind, args.state_mib)
        note.write_text(json.dumps({"rows": rows, "mib": fill(args, kind, rows, image)}))
    return State(image, **json.loads(note.read_text()))
