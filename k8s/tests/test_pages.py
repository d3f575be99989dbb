"""k8s/test/page, with which the cases on kind run the commands of documents."""

import re
import runpy
import subprocess
import textwrap

import pytest
from conftest import ROOT

PAGE = ROOT / "k8s/test/page"


@pytest.mark.parametrize(
    "page", ["README.md", "docs/start/kind.md", "docs/operating/kubernetes-archives.md"]
)
def test_a_case_runs_each_section_that_has_commands(page):
    cases = "".join(path.read_text() for path in [PAGE.parent / "cases", *PAGE.parent.glob("*.sh")])
    sections = runpy.run_path(PAGE)["commands"](ROOT / page)
    assert sections
    # .ci/bare runs these, which include the tests themselves.
    sections.pop("Quick start", None)
    # The tour has the README's example.
    sections.pop("Balsa", None)
    assert [each for each in sections if f"page {page} '{each}'" not in cases] == []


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
