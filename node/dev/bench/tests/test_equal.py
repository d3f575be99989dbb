"""The benchmarks with equal limits: their checks, their cgroups and their network."""

import contextlib
import os
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

sys.path.append(str(Path(__file__).resolve().parents[1] / "scripts"))

from benchmarks.equal import checks, limits, network, orders, stores, switch  # noqa: E402
from benchmarks.report import Figures  # noqa: E402

GOOD = {"part_of_limit": 0.99, "idle": 0.5, "round_trip_ms": 1.0, "errors": 0, "checkpoints": 1}
COSTS = {"p50_ms": 1, "p99_ms": 2, "busiest_us": 3}


def rounds(whole: float, half: float, **changes: float) -> Figures:
    rates = {"whole": whole, "half": half}
    return {part: [GOOD | COSTS | changes | {"per_second": rate}] for part, rate in rates.items()}


@pytest.mark.parametrize(
    ("measured", "verdict"),
    [
        (rounds(200, 100), "passed"),
        (rounds(200, 100, part_of_limit=0.8), "**not at its limit**"),
        (rounds(200, 100, part_of_limit=1.5), "**not at its limit**"),
        (rounds(200, 100, round_trip_ms=3), "**wrong delay**"),
        (rounds(200, 70), "**not proportional**"),
        (rounds(200, 150, idle=0.1), "**busy machine, not proportional**"),
    ],
)
def test_each_distortion_is_reported(measured: Figures, verdict: str) -> None:
    assert checks.verdict(checks.values(measured)) == verdict


def test_rates_are_compared_at_the_whole_limit_and_each_system_is_checked() -> None:
    table = stores.tables({"put": {"Balsa": rounds(600, 300), "etcd": rounds(200, 50)}})
    assert [line for line in table.splitlines() if "etcd" in line] == [
        "|  | etcd | 200 (200–200) | 3.00 (3.00–3.00) | 6.00 (6.00–6.00) | 1.0 | 2.0 | 3 | 0 |",
        "|  | etcd | 99 | 50 | 1.00 | 4.00 | **not proportional** |",
    ]


def test_orders_are_compared_with_postgres_if_it_ran() -> None:
    def run(whole: int, half: int) -> Figures:
        return {
            part: [figures | {"NewOrder": {"per_second": figures["per_second"]}}]
            for part, [figures] in rounds(whole, half).items()
        }

    two = {"PostgreSQL": run(10, 4), "Rust": run(25, 12)}
    table = orders.tables({"2": two, "8": {"Rust": run(20, 10)}})
    assert table.splitlines()[3:5] == [
        "|  | Rust | 1 500 | 2.50 | 3.00 | 3 | 2.0 | 1 |",
        "| 8 | Rust | 1 200 |  |  | 3 | 2.0 | 1 |",
    ]


def test_cgroups_of_version_1_can_have_both_controllers_in_one_directory(tmp_path: Path) -> None:
    (tmp_path / "both").mkdir()
    for controller in ("cpu", "cpuacct"):
        (tmp_path / controller).symlink_to("both")
    limit = limits.Limit(contextlib.ExitStack(), "a", tmp_path)
    [group] = (tmp_path / "both").iterdir()

    limit.set(0.25)
    assert (group / "cpu.cfs_quota_us").read_text() == "1000"
    assert (group / "cpu.cfs_period_us").read_text() == "4000"
    (group / "cpuacct.usage").write_text("1500000000\n")
    assert limit.used_seconds() == 1.5


def test_cgroups_of_version_2_limit_and_count(tmp_path: Path) -> None:
    (tmp_path / "cgroup.controllers").touch()
    limit = limits.Limit(contextlib.ExitStack(), "a", tmp_path)
    [group] = tmp_path.glob("balsa-bench-*")

    limit.set(0.25)
    assert (group / "cpu.max").read_text() == "1000 4000"
    (group / "cpu.stat").write_text("usage_usec 1500000\nuser_usec 7\n")
    assert limit.used_seconds() == 1.5


def test_the_errors_name_what_the_machine_lacks(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with pytest.raises(SystemExit, match="cgroups that can limit CPU time.*No such file"):
        limits.Limit(contextlib.ExitStack(), "a", tmp_path)

    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(SystemExit, match="`ip`, of the package iproute2"):
        network.enter(contextlib.ExitStack(), 1)


def test_the_switch_delays_packets_in_order_and_drops_those_for_strangers() -> None:
    def packet(receiver: bytes, text: bytes) -> bytes:
        return bytes(switch.RECEIVER.start) + receiver + text

    sender, first = socket.socketpair(type=socket.SOCK_DGRAM)
    receiver, second = socket.socketpair(type=socket.SOCK_DGRAM)
    owner, lifeline = socket.socketpair()
    first.setblocking(False)
    receiver.settimeout(60)
    devices = {b"AAAA": first.fileno(), b"BBBB": second.fileno()}
    sent = [packet(b"CCCC", b"lost"), packet(b"BBBB", b"one"), packet(b"BBBB", b"two")]

    with sender, first, receiver, second, lifeline, ThreadPoolExecutor() as pool, owner:
        pool.submit(switch.forward, devices, 0.02, lifeline.fileno())
        start = time.monotonic()
        for each in sent:
            sender.send(each)
        assert [receiver.recv(100), receiver.recv(100)] == sent[1:]
        assert time.monotonic() - start >= 0.02


def test_each_host_has_its_own_namespace_and_the_benchmark_returns_to_its_own() -> None:
    home = os.readlink(network.OWN_NAMESPACE)
    with contextlib.ExitStack() as stack:
        try:
            hosts = network.enter(stack, 2)
        except SystemExit as error:
            pytest.skip(str(error))

        commands = [host.command(["readlink", network.OWN_NAMESPACE]) for host in hosts]
        theirs = [subprocess.check_output(command, text=True).strip() for command in commands]
        assert len({home, os.readlink(network.OWN_NAMESPACE), *theirs}) == 4
        assert all(host.round_trip_ms() > network.ROUND_TRIP_MS / 2 for host in hosts)

    assert os.readlink(network.OWN_NAMESPACE) == home
