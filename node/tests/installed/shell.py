"""Commands, and the documents that they come from."""

import contextlib
import re
import subprocess
from pathlib import Path

import rig

ROOT = Path(__file__).resolve().parents[3]
PATIENCE_S = rig.PATIENCE


def run(*command, status=0, timeout=PATIENCE_S, **options):
    """The output of a command that must end with `status`: if that is not 0, its errors too."""
    options.setdefault("input", "")
    ran = subprocess.run(command, capture_output=True, text=True, timeout=timeout, **options)
    assert ran.returncode == status, f"{command}\n{ran.stdout}\n{ran.stderr}"
    return (ran.stdout + ran.stderr if status else ran.stdout).strip()


def until(condition):
    """Waits until `condition` returns something true, and its commands succeed."""

    def holds():
        with contextlib.suppress(AssertionError):
            return condition()

    try:
        rig.until(holds, "a condition holds")
    except rig.Timeout:
        # Shows the output of the command that fails.
        assert condition()


def commands(page, below=None):
    """The shell commands of a document, or of its section `below`, by their headings."""
    document = (ROOT / page).read_text()
    if below:
        document = document.split(f"\n## {below}\n")[1].split("\n## ")[0]
    parts = re.split(r"^##+ (.*)\n", document, flags=re.M)
    return {
        heading: "".join(re.findall(r"^```sh\n(.*?)^```", text, flags=re.M | re.S))
        for heading, text in zip(parts[1::2], parts[2::2], strict=True)
    }
