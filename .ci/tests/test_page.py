""".ci/page, with which tests run the commands of documents."""

import re
import subprocess
import textwrap

import pytest
from checkout import ROOT

PAGE = ROOT / ".ci/page"


def test_the_example_of_the_readme_is_a_part_of_the_tour():
    opening = (ROOT / "README.md").read_text().split("\n## ")[0]
    code, calls = re.findall(r"^```\w+\n(.*?)^```", opening, re.M | re.S)
    state, command = code.split("\n\n")
    tour = (ROOT / "docs/start/tour.md").read_text()
    assert state in tour and textwrap.indent(command, "    ") in tour and calls in tour


@pytest.mark.parametrize(
    ("block", "passes"),
    [
        ("console\n$ a=1 # set\n$ echo $a at \\\n  index 2\n1 at index 3", True),
        ("console\n$ echo 1\n2", False),
        ("console\n$ false && true\n$ true", False),
        ("console\n$ echo error: no >&2; false\nerror: no", True),
        ("console\n$ echo error: no >&2\nerror: no", False),
        ("console\n$ echo error: other >&2; false\nerror: no", False),
        ("sh\nfalse | cat\ntrue", False),
    ],
)
def test_commands_must_succeed_with_the_printed_output(tmp_path, block, passes):
    (tmp_path / "page.md").write_text(f"## Steps\n\n```{block}\n```\n")
    assert (subprocess.run([PAGE, tmp_path / "page.md", "Steps"]).returncode == 0) == passes
