"""The same accounts in PostgreSQL, within the same memory."""

import argparse
import signal
import subprocess
from contextlib import ExitStack
from pathlib import Path

from ..clusters import scratch
from ..pods import within
from ..postgres import PROGRAMS, USER, Postgres
from ..report import Figures
from . import disks
from .groups import Groups


class Limited(Postgres):
    groups: list[Path] = []

    def spawn(self, program: str, node: int, *options: str) -> subprocess.Popen[bytes]:
        if not self.groups:
            return super().spawn(program, node, *options)
        # Only root can enter the cgroup.
        command = ["setpriv", f"--reuid={USER}", f"{PROGRAMS}/{program}"]
        command += ["-D", f"{self.directory}/{node}", *options]
        with self.log.open("a") as log:
            return subprocess.Popen(within(self.groups[node], command), stdout=log, stderr=log)

    def restart_in(self, groups: Groups) -> None:
        for server in self.servers:
            server.send_signal(signal.SIGINT)
            server.wait()
        self.servers.clear()
        disks.forget(self.directory)
        self.groups = groups.paths
        for node in self.nodes:
            self.serve(node)
        self.wait_for_primary()
        self.wait_for_standbys()


def measure(
    stack: ExitStack, args: argparse.Namespace, groups: Groups, accounts: int, in_flight: int
) -> Figures:
    # A quarter for its buffers, as its manual advises.
    postgres = Limited(scratch(stack), accounts, args.memory_mib // 4)
    postgres.nodes = range(args.nodes)
    if args.nodes == 1:
        del postgres.settings["synchronous_standby_names"]
    stack.callback(postgres.stop)
    postgres.start()
    size = int(postgres.psql("-c", "select pg_total_relation_size('accounts')"))
    postgres.restart_in(groups)
    postgres.measure("warm-up", 0, in_flight, args.warmup)
    before = groups.read_bytes()
    figures = postgres.measure("transfers", 0, in_flight, args.seconds)
    read_kb = (groups.read_bytes() - before) / figures["acknowledged"] / 1000
    return figures | {"read_kb": read_kb, "state_mib": size >> 20}
