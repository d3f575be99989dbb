"""The cases on kind run the commands of the documents about Kubernetes."""

import runpy

import pytest
from conftest import ROOT

PAGE = ROOT / ".ci/page"
KIND = ROOT / "k8s/tests/kind"


@pytest.mark.parametrize(
    "page", ["README.md", "docs/operating/kubernetes.md", "docs/operating/kubernetes.md"]
)
def test_a_case_runs_each_section_that_has_commands(page):
    cases = "".join(path.read_text() for path in [KIND / "cases", *KIND.glob("*.sh")])
    sections = runpy.run_path(PAGE)["commands"](ROOT / page)
    assert sections
    # .ci/bare runs these, which include the tests themselves.
    sections.pop("Quick start", None)
    # The tour has the README's example.
    sections.pop("Balsa", None)
    assert [each for each in sections if f"page {page} '{each}'" not in cases] == []
