"""Clusters on this machine or, with --hosts, on three others.

Each node there belongs to a shell that ssh keeps open. It answers questions about /proc without
the delay of a login, and removes the node and its files when the connection ends.
"""

import argparse
import contextlib
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
from collections.abc import Sequence

from rig import Command

from .clusters import NODES, PORT, PORT_STEP, Balsa, Cluster, Etcd, etcd_binary, scratch, started

SSH = shlex.split(os.environ.get("BENCH_SSH", "ssh -o BatchMode=yes"))
SETTING = re.compile(r"BALSA_\w+__")
END = "-- end of the answer --"
# In the home directory, because /tmp is often in memory.
PREPARE = """
node=; directory=$(mktemp -d "$PWD/balsa-bench.XXXXXX") || exit
trap '[ -z "$node" ] || kill -9 "$node" 2>/dev/null; wait; rm -rf "$directory"' EXIT
trap exit HUP INT PIPE TERM
cd "$directory" && pwd
"""


class Shell:
    def __init__(self, host: str) -> None:
        self.host, pipe = host, subprocess.PIPE
        self.ssh = subprocess.Popen([*SSH, "--", host, "sh"], stdin=pipe, stdout=pipe, text=True)

    def ask(self, script: str) -> list[str]:
        assert self.ssh.stdin and self.ssh.stdout
        with contextlib.suppress(BrokenPipeError):
            print(f"{script}\necho '{END}'", file=self.ssh.stdin, flush=True)
        lines: list[str] = []
        for line in self.ssh.stdout:
            if line.endswith(f"{END}\n"):
                return lines
            lines.append(line.removesuffix("\n"))
        sys.exit(f"error: cannot run commands on {self.host} with `{shlex.join(SSH)}`")

    def start(self, command: list[str], variables: list[str], config: str) -> None:
        """Copies a program of this machine to the host, and runs it there."""
        copy = shlex.quote(f"{self.ask(PREPARE)[-1]}/program")
        with open(shutil.which(command[0]) or command[0], "rb") as program:
            receive = f"cat >{copy} && chmod +x {copy}"
            subprocess.run([*SSH, "--", self.host, receive], stdin=program, check=True)
        self.ask(f"printf %s {shlex.quote(config)} >config")
        words = shlex.join(["env", *variables, "./program", *command[1:]])
        self.ask(f"{words} >log 2>&1 </dev/null & node=$!")

    def close(self) -> None:
        with contextlib.suppress(BrokenPipeError):
            self.ssh.communicate()


class Remote(Cluster):
    def on(self, hosts: list[str]) -> Cluster:
        self.hosts = hosts
        self.addresses = [address(host) for host in hosts]
        self.shells: list[Shell] = []
        return self

    def config(self) -> str:
        return ""

    def start(self) -> None:
        variables = [f"{name}={value}" for name, value in self.env.items() if SETTING.match(name)]
        for host, command in zip(self.hosts, self.commands(), strict=True):
            self.shells.append(Shell(host))
            self.shells[-1].start(list(map(str, command)), variables, self.config())
        self.wait_ready()

    def stop(self, how: signal.Signals = signal.SIGKILL) -> None:
        """Each shell kills its node, whatever `how` asks for."""
        while self.shells:
            self.shells.pop().close()

    def check_running(self) -> None:
        for shell in self.shells:
            if log := shell.ask('[ -e "/proc/$node/exe" ] || { echo; cat log; }'):
                sys.exit(f"error: {self.name} has stopped on {shell.host}:" + "\n".join(log))

    def read(self, node: int, pattern: str) -> dict[str, str]:
        files: dict[str, str] = {}
        for line in self.shells[node].ask(f'(cd "/proc/$node" && grep -sH "" {pattern})'):
            path, _, text = line.partition(":")
            files[path] = f"{files.get(path, '')}{text}\n"
        return files


class RemoteBalsa(Remote, Balsa):
    def commands(self) -> Sequence[Command]:
        serve = [self.binary, "serve", "--config=config", "--data-dir=db"]
        return [[*serve, f"--name=balsa-{node}"] for node in NODES]

    def config(self) -> str:
        return self.settings()


class RemoteEtcd(Remote, Etcd):
    pass


def address(host: str) -> str:
    try:
        return socket.gethostbyname(host.rpartition("@")[2])
    except OSError as error:
        sys.exit(f"error: {host} has no IPv4 address: {error}")


def balsa(
    stack: contextlib.ExitStack, args: argparse.Namespace, at: int, name: str, binary: str
) -> Cluster:
    """A cluster that is not started yet. `at` counts those that run at the same time."""
    port = PORT + PORT_STEP * at
    if args.hosts:
        cluster = RemoteBalsa(".", port, binary).on(args.hosts)
    else:
        cluster = Balsa(scratch(stack), port, binary)
    cluster.name = name
    return cluster


def start_stores(
    stack: contextlib.ExitStack, args: argparse.Namespace, with_releases: bool = False
) -> list[Cluster]:
    """Runs Balsa, and what it is compared with."""
    builds = enumerate([("Balsa", "balsa"), *(args.release if with_releases else [])])
    clusters = [balsa(stack, args, at, name, str(binary)) for at, (name, binary) in builds]
    if "etcd" in args.against and (binary := etcd_binary()):
        hosts = args.hosts
        etcd = RemoteEtcd(".", binary).on(hosts) if hosts else Etcd(scratch(stack), binary)
        clusters.append(etcd)
    return [started(stack, cluster) for cluster in clusters]
