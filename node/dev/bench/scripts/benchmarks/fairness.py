"""A job with many heavy commands in flight: its rate alone, and how another caller fares."""

import argparse
import contextlib
import http.client
import threading
import time
from concurrent.futures import ThreadPoolExecutor

from .clusters import OTHER_PORT, PORT, Balsa, Cluster, scratch, started
from .report import Figures, markdown, number, spreads, with_range

IN_FLIGHT = 128
# The other caller sends its command when so many of the job's are answered.
WARM_UP = 16
HEADERS = {"content-type": "application/json", "connect-timeout-ms": "120000"}


def call(port: int, method: str, source: str = "127.0.0.1") -> int:
    """Runs a command, and returns its index in the log."""
    link = http.client.HTTPConnection("127.0.0.1", port, 120, (source, 0))
    with contextlib.closing(link):
        link.request("POST", f"/hostile.v1.Hostile/{method}", "{}", HEADERS)
        reply = link.getresponse()
        body, index = reply.read(), reply.getheader("balsa-index")
    if index is None:
        raise RuntimeError(f"{method} did not run: {body!r}")
    return int(index)


def one_round(cluster: Cluster) -> Figures:
    """`Spin` uses all the fuel of a command. The one small command hardly changes the rate."""
    port = cluster.clients[cluster.leader()]
    indexes: list[int] = []
    is_warm = threading.Event()

    def spin() -> None:
        indexes.append(call(port, "Spin"))
        if len(indexes) >= WARM_UP:
            is_warm.set()

    begun = time.monotonic()
    with ThreadPoolExecutor(IN_FLIGHT) as pool:
        job = [pool.submit(spin) for _ in range(IN_FLIGHT + 2 * WARM_UP)]
        is_warm.wait(60)
        answered = max(indexes, default=0)
        small = call(port, "Add", "127.0.0.2")
        for command in job:
            command.result()
        seconds = time.monotonic() - begun
    behind = sum(answered < index < small for index in indexes)
    return {"behind": behind, "per_second": len(job) / seconds}


def measure(args: argparse.Namespace) -> Figures:
    """Compares this build with the last of the releases."""
    binaries = [("Balsa", "balsa"), *args.release[-1:]]
    with contextlib.ExitStack() as stack:
        clusters = {}
        for (name, binary), port in zip(binaries, (PORT, OTHER_PORT), strict=False):
            cluster = Balsa(scratch(stack), port, str(binary))
            cluster.env["BALSA_LIMITS__COMMAND_FUEL"] = "100000000"
            clusters[name] = started(stack, cluster, "--module", str(args.hostile))
        rounds: dict[str, list[Figures]] = {name: [] for name in clusters}
        for _ in range(args.rounds):
            for name, each in clusters.items():
                rounds[name].append(one_round(each))
                # Followers may still be applying it.
                each.settle(0)
    return {name: spreads(figures) for name, figures in rounds.items()}


def tables(figures: Figures) -> dict[str, str]:
    rows = [["system", "heavy commands before a small one", "heavy commands/s", "ratio"]]
    for name, row in figures.items():
        ratio = figures["Balsa"]["per_second"]["median"] / row["per_second"]["median"]
        cells = [with_range(row["behind"]), with_range(row["per_second"], 1)]
        rows.append([name, *cells, "" if name == "Balsa" else number(ratio, 2)])
    if len(figures) == 1:
        rows = [row[1:-1] for row in rows]
    return {"fairness": markdown(rows)}
