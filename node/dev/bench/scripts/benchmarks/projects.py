"""Builds a module in a new project of a binary, so with its SDK and with users' settings."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from .clusters import run, say

ROOT = Path(__file__).resolve().parents[5]


def build(binary: str, language: str, project: Path, proto: Path, sources: Iterable[Path]) -> str:
    """The module is named like its .proto file. Returns the path of the .wasm file."""
    name = proto.stem
    say(f"building the module {name} in {language}")
    run(binary, "module", "new", name, f"--lang={language.lower()}", f"--dir={project}")
    shutil.copy(proto, project / "proto")
    for source in sources:
        shutil.copy(source, project / "src")
    # The dependencies of all projects are compiled once.
    env = os.environ | {"CARGO_TARGET_DIR": str(Path("target/shop").absolute())}
    if language == "TypeScript":
        install = ["npm", "install", "--omit=dev", "--no-audit", "--no-fund"]
        subprocess.run(install, cwd=project, check=True, stdout=sys.stderr)
    built = subprocess.check_output([binary, "module", "build"], cwd=project, env=env, text=True)
    return str(shutil.copy(project / built.splitlines()[0], project / f"{name}.wasm"))
