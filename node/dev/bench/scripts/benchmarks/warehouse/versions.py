"""The faulty versions, and how they are made from the sources of the warehouse."""

import contextlib
import hashlib
import re
import shutil
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from rig import Failure

from ..clusters import say, scratch
from ..projects import LANGUAGES, ROOT, build_project, create, install_packages
from ..swap import salted

PROTO = ROOT / "node/dev/bench/warehouse/proto/warehouse.proto"
SOURCES = {
    "Rust": ROOT / "node/dev/bench/warehouse/src",
    "TypeScript": ROOT / "sdk/typescript/examples/warehouse/src",
}
CACHE = Path("target/bench-review")
# As in release.rs and release.ts.
MARK = b"fault=.................."


class Fault(NamedTuple):
    # As in the sources. No name begins with another one.
    name: str
    # The build that has the faulty code. Each release has the declarations of the earlier ones.
    release: int
    # The TrialFindingKind that must reject the version.
    kind: str
    # The method that the finding must name, if any.
    method: str
    description: str

    def replaces(self) -> int:
        """The release that is active when this version arrives."""
        return max(self.release - 1, 0)


# In the order of their releases, since no release can follow a later one.
FAULTS = [
    Fault("yard", 0, "TRAP", "Scan", "a query traps for one request in 64"),
    Fault("postcode", 0, "TRAP", "Ship", "a command traps for one order in 64"),
    Fault("report", 0, "TRAP", "Report", "a query that was called once traps"),
    Fault("price-step", 0, "TRAP", "Reprice", "a command that was called once traps"),
    Fault("expiry", 0, "TRAP", "", "a timer that is due tomorrow traps"),
    Fault("repeated-line", 0, "INVARIANT_BY_CALL", "", "one order in 64 breaks the invariant"),
    Fault("write-off", 0, "INVARIANT_BY_CALL", "", "a rare command breaks the invariant"),
    Fault("showroom", 1, "INVARIANT_BY_MIGRATION", "", "a migration breaks the invariant"),
    Fault("year", 2, "BACKGROUND_WORK", "", "a conversion fails for one row"),
    Fault("barcodes", 3, "BACKGROUND_WORK", "", "a conversion makes two unique keys equal"),
    Fault("mail-domain", 4, "BACKGROUND_WORK", "", "a new index traps for one row"),
    Fault("invoices", 5, "BACKGROUND_WORK", "", "a copy gives two rows the same key"),
]


def with_fault(wasm: bytes, name: str) -> bytes:
    """A version of a build, with a hash that the cluster has not seen."""
    if MARK not in wasm:
        raise Failure(f"the built module lacks the text {MARK.decode()}")
    return salted(wasm.replace(MARK, f"fault={name}".encode().ljust(len(MARK), b".")))


def build(binary: str, language: str, releases: Iterable[int]) -> dict[int, bytes]:
    """Builds these releases, unless the cache has them for these sources and this binary's SDK."""
    with contextlib.ExitStack() as stack:
        project = Path(scratch(stack), "warehouse").absolute()
        create(binary, language, project, PROTO, SOURCES[language].iterdir())

        cache = CACHE / LANGUAGES[language] / digest(project)
        if not cache.exists():
            shutil.rmtree(cache.parent, ignore_errors=True)
            cache.mkdir(parents=True)

        files = {release: cache / f"{release}.wasm" for release in sorted(releases)}
        missing = [release for release, file in files.items() if not file.exists()]
        if missing:
            install_packages(language, project)
        for release in missing:
            say(f"building release {release} of the warehouse in {language}")
            set_release(project, release)
            shutil.copy(build_project(binary, project), files[release])
        return {release: file.read_bytes() for release, file in files.items()}


def digest(project: Path) -> str:
    """Of all files of a new project, which include the SDK."""
    contents = hashlib.sha256()
    for file in sorted(project.rglob("*")):
        if file.is_file():
            contents.update(file.read_bytes())
    return contents.hexdigest()[:16]


def set_release(project: Path, release: int) -> None:
    for source in project.glob("src/release.*"):
        replace(source, r"(const RELEASE.* = \D*)\d+", rf"\g<1>{release}")
    for manifest in [*project.glob("Cargo.toml"), *project.glob("package.json")]:
        replace(manifest, r'(version\W+)0\.\d+\.0"', rf'\g<1>0.{release + 1}.0"')


def replace(file: Path, pattern: str, replacement: str) -> None:
    text, count = re.subn(pattern, replacement, file.read_text(), count=1)
    if not count:
        raise Failure(f"{file} lacks {pattern}")
    file.write_text(text)
