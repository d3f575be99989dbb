"""Builds a module in a new project of a binary, so with its SDK and with users' settings."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterable
from pathlib import Path

from .clusters import run, say

ROOT = Path(__file__).resolve().parents[5]
# The values of `balsa module new --lang`.
LANGUAGES = {"Rust": "rust", "TypeScript": "ts"}


def build(binary: str, language: str, project: Path, proto: Path, sources: Iterable[Path]) -> str:
    """The module is named like its .proto file. Returns the path of the .wasm file."""
    say(f"building the module {proto.stem} in {language}")
    create(binary, language, project, proto, sources)
    install_packages(language, project)
    return str(shutil.copy(build_project(binary, project), project / f"{proto.stem}.wasm"))


def create(binary: str, language: str, project: Path, proto: Path, sources: Iterable[Path]) -> None:
    run(binary, "module", "new", proto.stem, f"--lang={LANGUAGES[language]}", f"--dir={project}")
    shutil.copy(proto, project / "proto")
    for source in sources:
        shutil.copy(source, project / "src")


def install_packages(language: str, project: Path) -> None:
    if language == "TypeScript":
        install = ["npm", "install", "--omit=dev", "--no-audit", "--no-fund"]
        subprocess.run(install, cwd=project, check=True, stdout=sys.stderr)


def build_project(binary: str, project: Path) -> Path:
    """Returns the .wasm file, which the next build can overwrite."""
    # The dependencies of all projects are compiled once.
    env = os.environ | {"CARGO_TARGET_DIR": str(Path("target/shop").absolute())}
    built = subprocess.check_output([binary, "module", "build"], cwd=project, env=env, text=True)
    return project / built.splitlines()[0]
