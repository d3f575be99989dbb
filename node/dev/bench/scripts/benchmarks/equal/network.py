"""A network namespace for the benchmark and one for each server, with a delay between them.

The namespaces have no names and no route to the outside. They vanish with their processes.
"""

import contextlib
import ctypes
import fcntl
import os
import shutil
import socket
import statistics
import struct
import subprocess
import sys
import time
from pathlib import Path
from typing import NamedTuple

from ..clusters import run

# A range that is reserved for benchmarks.
SUBNET = "198.18.0"
ROUND_TRIP_MS = 1.0
CALIBRATION_PROBES = 100
DEVICE = "bench"
# Packets are as large as those that a kernel hands to a network card, and many can wait.
LINK = ["mtu", "65000", "txqueuelen", "10000"]
# No server listens there, so the kernel itself answers.
CLOSED_PORT = 1

OWN_NAMESPACE = "/proc/thread-self/ns/net"
CLONE_NEWNET = 0x4000_0000
TUNSETIFF = 0x4004_54CA
IFF_TUN = 0x0001
IFF_NO_PI = 0x1000


class Host(NamedTuple):
    address: str
    # File descriptors of this process.
    namespace: int
    device: int

    def command(self, words: list[str]) -> list[str]:
        return ["nsenter", f"--net=/proc/{os.getpid()}/fd/{self.namespace}", *words]

    def round_trip_ms(self) -> float:
        """After a pause, the probe's own code is slow. So only a second probe is timed."""
        self.probe_ms()
        return self.probe_ms()

    def probe_ms(self) -> float:
        with socket.socket() as probe:
            probe.settimeout(10)
            start = time.monotonic()
            with contextlib.suppress(ConnectionRefusedError):
                probe.connect((self.address, CLOSED_PORT))
            return (time.monotonic() - start) * 1000


def system_call(name: str, *arguments: int) -> None:
    """The module `os` has `unshare` and `setns` only from Python 3.12 on."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments):
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), name)


def opened(stack: contextlib.ExitStack, path: str, flags: int = os.O_RDONLY) -> int:
    descriptor = os.open(path, flags)
    stack.callback(os.close, descriptor)
    return descriptor


def enter_new_host(stack: contextlib.ExitStack, address: str) -> Host:
    system_call("unshare", CLONE_NEWNET)
    device = opened(stack, "/dev/net/tun", os.O_RDWR | os.O_NONBLOCK)
    fcntl.ioctl(device, TUNSETIFF, struct.pack("16sH22x", DEVICE.encode(), IFF_TUN | IFF_NO_PI))

    run("ip", "link", "set", "lo", "up")
    run("ip", "link", "set", DEVICE, *LINK, "up")
    run("ip", "address", "add", f"{address}/24", "dev", DEVICE)
    return Host(address, opened(stack, OWN_NAMESPACE), device)


def switch(hosts: list[Host], round_trip_ms: float) -> subprocess.Popen[bytes]:
    delay = round_trip_ms / 2 / 1000
    command = [sys.executable, str(Path(__file__).with_name("switch.py")), str(delay)]
    command += [f"{host.address}={host.device}" for host in hosts]
    devices = [host.device for host in hosts]
    return subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=devices)


def connect(stack: contextlib.ExitStack, hosts: list[Host]) -> None:
    """The switch is late by the time that it takes to wake up, which depends on the machine."""
    with switch(hosts, ROUND_TRIP_MS):
        probes = [hosts[0].round_trip_ms() for _ in range(CALIBRATION_PROBES)]
    late_ms = statistics.median(probes) - ROUND_TRIP_MS
    stack.enter_context(switch(hosts, max(0, ROUND_TRIP_MS - late_ms)))


def enter(stack: contextlib.ExitStack, servers: int) -> list[Host]:
    """Returns a host for each server. Until the stack closes, this thread and the programs that
    it starts are on one more host, and reach nothing but those servers."""
    for program, package in [("ip", "iproute2"), ("nsenter", "util-linux")]:
        if not shutil.which(program):
            sys.exit(f"error: equal limits need the program `{program}`, of the package {package}")

    try:
        home = opened(stack, OWN_NAMESPACE)
        system_call("unshare", CLONE_NEWNET)
        stack.callback(system_call, "setns", home, CLONE_NEWNET)
        hosts = [enter_new_host(stack, f"{SUBNET}.{at + 1}") for at in range(servers + 1)]
    except OSError as error:
        sys.exit(f"error: equal limits need root, network namespaces and TUN devices: {error}")

    connect(stack, hosts)
    return hosts[:servers]
