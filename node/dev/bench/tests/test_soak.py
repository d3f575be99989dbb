"""How `node/dev/bench/scripts/soak` judges the samples of a run."""

import json
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[4]


@pytest.fixture
def samples():
    """A good run: caches fill for half an hour, and connections come and go."""
    rounds = [
        {
            "nodes": [{"MiB": 60 + 4 * min(at, 30), "threads": 14, "descriptors": 38 + at % 2 * 9}],
            "transfers": {"acknowledged": 100, "failed": 0},
            "watchers": {"answered": 10},
            "totals": {"balance": 0, "postings": 200 * at},
            "orders": at,
            "peak_mib": 250,
            "is_limited": True,
        }
        for at in range(1, 121)
    ]
    return [*rounds, {"failure": None}]


def failures(samples):
    command = [sys.executable, ROOT / "node/dev/bench/scripts/soak", "--judge", "/dev/stdin"]
    lines = "\n".join(map(json.dumps, samples))
    done = subprocess.run(command, input=lines, capture_output=True, text=True)
    failed = [line for line in done.stdout.splitlines() if line.startswith("FAILED")]
    assert (done.returncode, done.stderr) == (bool(failed), "")
    return "\n".join(failed)


def test_a_run_that_levels_off_passes(samples):
    assert not failures(samples)


@pytest.mark.parametrize("name, minutes", [("MiB", 2), ("threads", 8), ("descriptors", 4)])
def test_a_slow_leak_fails(samples, name, minutes):
    for at, sample in enumerate(samples[:-1]):
        sample["nodes"][0][name] += at // minutes
    assert f"{name} of balsa-0" in failures(samples)


@pytest.mark.parametrize("name, by", [("postings", -2), ("postings", 2), ("balance", 1)])
def test_wrong_books_fail_even_if_calls_failed_long_before(samples, name, by):
    samples[3]["transfers"] = {"acknowledged": 90, "failed": 50}
    samples[119]["totals"][name] += by
    assert "round 120 booked" in failures(samples)


def test_a_run_must_be_whole_and_long_enough(samples):
    assert "has not ended" in failures(samples[:-1])
    assert "died" in failures([*samples[:-1], {"failure": "balsa-1 died"}])
    assert "cannot show a leak" in failures([*samples[:5], samples[-1]])


def test_without_cgroups_the_peak_decides(samples):
    samples[0]["is_limited"], samples[-1]["peak_mib"] = False, 513
    assert "NOT enforced" in failures(samples)
