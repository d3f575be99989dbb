"""A program that passes IP packets between TUN devices, and delays each of them.

    python3 switch.py SECONDS ADDRESS=DESCRIPTOR...

It ends with its standard input. It does the job of netem, which not every kernel has.
"""

import contextlib
import os
import select
import signal
import socket
import sys
import time
from collections import deque
from collections.abc import Iterator

LONGEST_PACKET = 65535
# Where the header of an IPv4 packet has the receiver's address.
RECEIVER = slice(16, 20)


def arrived(device: int) -> Iterator[bytes]:
    with contextlib.suppress(BlockingIOError):
        while True:
            yield os.read(device, LONGEST_PACKET)


def forward(devices: dict[bytes, int], delay: float, lifeline: int) -> None:
    """Runs until `lifeline` is readable. Packets for an unknown address are dropped."""
    sources = [lifeline, *devices.values()]
    # When each packet is due, its receiver's device, and the packet.
    queue: deque[tuple[float, int, bytes]] = deque()

    while True:
        timeout = max(0, queue[0][0] - time.monotonic()) if queue else None
        # Unlike poll and epoll, select can wait for less than a millisecond.
        ready = select.select(sources, [], [], timeout)[0]
        if lifeline in ready:
            return

        for source in ready:
            for packet in arrived(source):
                if (receiver := devices.get(packet[RECEIVER])) is not None:
                    queue.append((time.monotonic() + delay, receiver, packet))

        while queue and queue[0][0] <= time.monotonic():
            _, receiver, packet = queue.popleft()
            os.write(receiver, packet)


def main() -> None:
    # After Ctrl-C, the servers still need their network to stop.
    signal.signal(signal.SIGINT, signal.SIG_IGN)
    # A packet should not wait for a core. If packets do, the check of the round trip shows it.
    with contextlib.suppress(PermissionError):
        os.sched_setscheduler(0, os.SCHED_FIFO, os.sched_param(1))

    pairs = (word.split("=") for word in sys.argv[2:])
    devices = {socket.inet_aton(address): int(device) for address, device in pairs}
    forward(devices, float(sys.argv[1]), sys.stdin.fileno())


if __name__ == "__main__":
    main()
