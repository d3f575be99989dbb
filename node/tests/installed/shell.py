"""Commands, and the documents that they come from."""

import contextlib
import random
import re
import socket
import subprocess
import time
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
PATIENCE_S = 300


def run(*command, status=0, timeout=PATIENCE_S, **options):
    """The output of a command that must end with `status`: if that is not 0, its errors too."""
    options.setdefault("input", "")
    ran = subprocess.run(command, capture_output=True, text=True, timeout=timeout, **options)
    assert ran.returncode == status, f"{command}\n{ran.stdout}\n{ran.stderr}"
    return (ran.stdout + ran.stderr if status else ran.stdout).strip()


def until(condition):
    """Waits until `condition` returns something true, and its commands succeed."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with contextlib.suppress(AssertionError):
            if condition():
                return
        time.sleep(0.3)
    assert condition()


def free_port():
    """The first port for `balsa up`, below those of outgoing connections."""
    for port in random.sample(range(20_000, 30_000), 100):
        try:
            for offset in 0, 1, 80, 100, 101, 180, 200, 201, 280:
                socket.create_server(("127.0.0.1", port + offset)).close()
            return str(port)
        except OSError:
            continue
    pytest.fail("no ports are free")


def commands(page):
    """The shell commands of a document, by their headings."""
    parts = re.split(r"^##+ (.*)\n", (ROOT / page).read_text(), flags=re.M)
    return {
        heading: "".join(re.findall(r"^```sh\n(.*?)^```", text, flags=re.M | re.S))
        for heading, text in zip(parts[1::2], parts[2::2], strict=True)
    }
