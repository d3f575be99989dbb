"""Balsa, etcd and PostgreSQL with each server on a machine of its own."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from rig import Command

from ..clusters import NODES, Balsa, Etcd, run
from ..postgres import PROGRAMS, USER, Postgres
from .machines import Machines
from .network import SUBNET


class EqualBalsa(Balsa):
    def place(self, machines: Machines) -> None:
        self.machines = machines
        self.addresses = machines.addresses
        self.env["BALSA_TLS__CLIENTS"] = "off"
        Path(self.directory, "balsa.toml").write_text(self.settings())

    def commands(self) -> Sequence[Command]:
        return [self.machines.command(node, self.command_of(node)) for node in NODES]

    def command_of(self, node: int) -> Command:
        files = ["--config", f"{self.directory}/balsa.toml", "--data-dir", self.data(node)]
        return [self.binary, "serve", f"--name=balsa-{node}", *files]

    def data(self, node: int) -> str:
        return f"{self.directory}/balsa-{node}"

    def operate(self, *words: str) -> str:
        return run(self.binary, f"--socket={self.data(self.leader())}/balsa.sock", *words)


class EqualEtcd(Etcd):
    def place(self, machines: Machines) -> None:
        self.machines = machines
        self.addresses = machines.addresses
        # Its version of Go does not look at the limit, and would start threads for all cores.
        self.env.setdefault("GOMAXPROCS", "1")

    def commands(self) -> Sequence[Command]:
        return [self.machines.command(node, self.command_of(node)) for node in NODES]


class EqualPostgres(Postgres):
    def place(self, machines: Machines) -> None:
        self.machines = machines
        self.addresses = machines.addresses
        rules = self.directory / "pg_hba.conf"
        rules.write_text(f"host all,replication all {SUBNET}.0/24 trust\n")
        self.settings["hba_file"] = str(rules)

    def spawn(self, program: str, node: int, *options: str) -> subprocess.Popen[bytes]:
        # Only root can enter the machine.
        command = ["setpriv", f"--reuid={USER}", f"{PROGRAMS}/{program}"]
        command += ["-D", f"{self.directory}/{node}", *options]
        with self.log.open("a") as log:
            return subprocess.Popen(self.machines.command(node, command), stdout=log, stderr=log)
