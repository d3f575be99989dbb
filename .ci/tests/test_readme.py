"""The first example of the README works, because tests run the tour that contains it."""

import re
import textwrap

from checkout import ROOT


def test_the_example_of_the_readme_is_a_part_of_the_tour():
    opening = (ROOT / "README.md").read_text().split("\n## ")[0]
    code, calls = re.findall(r"^```\w+\n(.*?)^```", opening, re.M | re.S)
    state, command = code.split("\n\n")
    tour = (ROOT / "docs/start/tour.md").read_text()
    assert state in tour and textwrap.indent(command, "    ") in tour and calls in tour
