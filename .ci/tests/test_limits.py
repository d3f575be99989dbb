""".ci/limits, on a checkout with a few constants."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

SCRIPT = Path(__file__).resolve().parent.parent / "limits"
PAGE = "docs/reference/limits.md"
SOURCES = {
    "node/core/protocol/src/limits.rs": """
pub const BYTES_MAX: usize = 2 * 1024 * 1024;
replicated! {
    command_fuel: 50_000_000,
}
""",
    "node/core/server/src/read/mod.rs": """
const TIMEOUT: Duration = Duration::from_secs(if cfg!(test) { 1 } else { 120 });
const ROWS_MAX: u32 = BYTES_MAX as u32 / 128;
""",
    "node/core/replica/src/read.rs": "const ROWS_MAX: u32 = 1;",
}


def run(checkout, page, **variables):
    for name, text in {**SOURCES, PAGE: page}.items():
        (checkout / name).parent.mkdir(parents=True, exist_ok=True)
        (checkout / name).write_text(text)
    env = {"PATH": os.defpath, **variables}
    command = [sys.executable, SCRIPT, checkout]
    return subprocess.run(command, env=env, capture_output=True, text=True, check=False)


@pytest.mark.parametrize(
    ("stale", "current", "source"),
    [
        ("1 MiB", "2 MiB", "BYTES_MAX"),
        ("1 million", "100 million", "2*command_fuel"),
        ("5 minutes", "2 minutes", "read::TIMEOUT"),
        ("10 000", "16 384", "server::read::ROWS_MAX"),
    ],
)
def test_a_stale_value_fails_until_it_is_renewed(tmp_path, stale, current, source):
    stale, current = (f"| 1 to {value}<!--{source}--> |\n" for value in (stale, current))
    assert run(tmp_path, stale).returncode == 1
    assert run(tmp_path, stale, BALSA_UPDATE_DOCS="1").returncode == 0
    assert (tmp_path / PAGE).read_text() == current
    assert run(tmp_path, current).returncode == 0


@pytest.mark.parametrize(
    ("page", "error"),
    [
        ("1<!--GONE-->", "GONE has 0 definitions"),
        ("1<!--read::ROWS_MAX-->", "has 2 definitions"),
        ("1 GiB<!--BYTES_MAX-->", "needs a smaller unit"),
        ("2 MB<!--BYTES_MAX-->", "follows no number"),
    ],
)
def test_a_value_that_cannot_be_renewed_is_an_error(tmp_path, page, error):
    ran = run(tmp_path, page, BALSA_UPDATE_DOCS="1")
    assert ran.returncode == 1 and error in ran.stderr
