"""modules/etcd against etcd, with the same client and the same requests."""

import argparse
import contextlib

from .clusters import (
    OTHER_PORT,
    Balsa,
    Cluster,
    output,
    scratch,
    start_balsa,
    start_etcd,
    started,
)
from .rates import compare
from .report import Figures, spread

LOADS = {"etcd-put": "load", "etcd-txn": "updates", "etcd-range": "load --puts=0"}
KUBERNETES = "etcd-kubernetes"
OBJECTS = "--keys=10000 --value-size=2048"
# As in docs/operating/etcd.md. The default depends on the machine's memory.
CACHE = "128 MiB"


def start(stack: contextlib.ExitStack, args: argparse.Namespace) -> list[Cluster]:
    balsa = start_balsa(stack, "--module", args.etcd_module)
    balsa.options = ["--etcd"]
    etcd = start_etcd(stack) if "etcd" in args.against else None
    return [balsa, etcd] if etcd else [balsa]


def rates(args: argparse.Namespace) -> Figures:
    with contextlib.ExitStack() as stack:
        return compare(start(stack, args), LOADS, args, args.rounds)


def memory(args: argparse.Namespace) -> Figures:
    """Resident MiB of the nodes after a light load, which new clusters get at the same time."""
    with contextlib.ExitStack() as stack:
        small = Balsa(scratch(stack), OTHER_PORT)
        small.options = ["--etcd"]
        small.env["BALSA_STORAGE__CACHE_BYTES"] = CACHE
        clusters = [started(stack, small, "--module", args.etcd_module), *start(stack, args)]
        for cluster in clusters:
            output(cluster.bench("fill", *OBJECTS.split()))
        load = f"updates --kubernetes --connections=3 {OBJECTS} --duration={args.keys_seconds}s"
        for process in [cluster.bench(*load.split(), on_all=True) for cluster in clusters]:
            output(process)
        sizes = {cluster.name: spread(cluster.memory()) for cluster in clusters[1:]}
        return {f"Balsa with a cache of {CACHE}": spread(small.memory()), **sizes}
