"""`balsa restore` of a backup, against `etcdutl snapshot restore` of the same keys."""

import argparse
import contextlib
import os
import resource
import shutil
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from .clusters import Cluster, Etcd, output, run, say, scratch, start_balsa, started, turns
from .report import Figures, markdown, number, ratios, spreads, with_range


class Shape(NamedTuple):
    keys: int
    value_bytes: int


LOADS = {
    "restore-300k": Shape(300_000, 256),
    "restore-3M": Shape(3_000_000, 256),
    "restore-small-1M": Shape(1_000_000, 8),
    "restore-large": Shape(3000, 100 << 10),
}
# etcd accepts no transaction with 128 much larger values.
BATCHED_BYTES_MAX = 4096
ETCD_PROGRAMS = "target/etcd/etcd/bin"


class Restore(NamedTuple):
    system: str
    backup: Path
    # The backup and the data directory are appended.
    command: list[str]


def fill(cluster: Cluster, shape: Shape) -> None:
    say(f"{cluster.name}: writing {shape.keys} keys")
    options = [f"--keys={shape.keys}", f"--value-size={shape.value_bytes}", "--in-flight=16"]
    if shape.value_bytes <= BATCHED_BYTES_MAX:
        options.append("--batches")
    output(cluster.bench("fill", *options))


def of_balsa(folder: Path, shape: Shape, releases: list[tuple[str, Path]]) -> list[Restore]:
    """All builds restore the same backup."""
    backup = folder / "balsa.backup"
    with contextlib.ExitStack() as stack:
        cluster = start_balsa(stack)
        fill(cluster, shape)
        cluster.operate("backup", str(backup))
        config = shutil.copy(Path(cluster.directory, "balsa.toml"), folder)

    words = ["restore", f"--config={config}", "--name=balsa-0"]
    builds = [("Balsa", "balsa"), *releases]
    return [Restore(name, backup, [str(binary), *words]) for name, binary in builds]


def of_etcd(folder: Path, shape: Shape) -> list[Restore]:
    if subprocess.call(["modules/etcd/tests/install", "etcd"]):
        say("there is no etcdutl here: measuring without it")
        return []

    backup = folder / "etcd.backup"
    with contextlib.ExitStack() as stack:
        cluster = started(stack, Etcd(scratch(stack), f"{ETCD_PROGRAMS}/etcd"))
        fill(cluster, shape)
        leader = f"--endpoints={cluster.endpoints([cluster.leader()])}"
        run(f"{ETCD_PROGRAMS}/etcdctl", leader, "snapshot", "save", str(backup))
    return [Restore("etcd", backup, [f"{ETCD_PROGRAMS}/etcdutl", "snapshot", "restore"])]


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def one_round(restore: Restore) -> Figures:
    """It begins with the backup in the kernel's cache, and with nothing left to write."""
    data = restore.backup.with_name("data")
    command = [*restore.command, str(restore.backup), f"--data-dir={data}"]
    os.sync()
    subprocess.run(["cat", restore.backup], stdout=subprocess.DEVNULL, check=True)

    cpu = children_cpu_seconds()
    begun = time.monotonic()
    process = subprocess.run(command, capture_output=True, text=True)
    figures = {"seconds": time.monotonic() - begun, "cpu_seconds": children_cpu_seconds() - cpu}
    if process.returncode:
        sys.exit(f"error: the restore of {restore.system} has failed:\n{process.stderr}")

    shutil.rmtree(data)
    say(f"{restore.system}: restored in {figures['seconds']:.2f} s")
    return figures | {"backup_mib": restore.backup.stat().st_size / 2**20}


def compare(restores: list[Restore], count: int) -> Figures:
    """`ratio` is a system's time divided by Balsa's."""
    rounds: dict[str, list[Figures]] = {}
    for restore in turns(restores, count):
        rounds.setdefault(restore.system, []).append(one_round(restore))
    return {
        name: spreads(own) | {"ratio": ratios(own, rounds["Balsa"], "seconds")}
        for name, own in rounds.items()
    }


def measure(args: argparse.Namespace) -> Figures:
    figures = {}
    for load in filter(LOADS.__contains__, args.loads):
        with contextlib.ExitStack() as stack:
            folder = Path(scratch(stack)).absolute()
            restores = of_balsa(folder, LOADS[load], args.release)
            if "etcd" in args.against:
                restores += of_etcd(folder, LOADS[load])
            figures[load] = compare(restores, args.rounds)
    return figures


def tables(loads: Figures) -> str:
    rows = [["keys", "value, bytes", "system", "seconds", "ratio", "CPU, s", "backup, MiB"]]
    for load, systems in loads.items():
        for name, row in systems.items():
            is_first = name == "Balsa"
            shape = [number(size) if is_first else "" for size in LOADS[load]]
            ratio = "" if is_first else with_range(row["ratio"], 2)
            cpu = number(row["cpu_seconds"]["median"], 2)
            size = number(row["backup_mib"]["median"])
            rows.append([*shape, name, with_range(row["seconds"], 2), ratio, cpu, size])
    return markdown(rows)
