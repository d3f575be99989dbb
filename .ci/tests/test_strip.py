""".ci/strip, which moves the symbols of a release's binary to a file of their own."""

import re
import subprocess
from pathlib import Path

from checkout import ROOT


def run(*command: str | Path, given: str = "") -> str:
    return subprocess.run(command, input=given, capture_output=True, text=True, check=True).stdout


def build_id(file: Path) -> str:
    [found] = re.findall(r"Build ID: (\w+)", run("readelf", "--notes", file))
    return str(found)


def test_the_symbols_move_to_a_file_that_profilers_find(tmp_path: Path) -> None:
    built, program, symbols = (tmp_path / name for name in ["built", "a b", "a b.debug"])
    source = "int answer(void) { return 0; } int main(void) { return answer(); }"
    run("cc", "-Wl,--build-id", "-xc", "-", "-o", built, given=source)
    # As cargo does.
    program.hardlink_to(built)
    run(ROOT / ".ci/strip", program, symbols)

    run(program)
    assert run("nm", program) == ""
    assert " T answer\n" in run("nm", symbols)
    assert build_id(program) == build_id(symbols)
    assert symbols.name in run("readelf", "--debug-dump=links", program)
    assert " T answer\n" in run("nm", built), "the next build needs them"
    assert int(program.stat().st_mtime) == int(built.stat().st_mtime)
