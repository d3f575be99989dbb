"""The cases on kind run the commands of the documents about Kubernetes."""

import runpy

import pytest
from conftest import ROOT

PAGE = ROOT / ".ci/page"
KIND = ROOT / "k8s/tests/kind"


@pytest.mark.parametrize(
    ("page", "chapter"),
    [
        ("README.md", None),
        ("docs/operating/kubernetes.md", "A cluster on kind, step by step"),
        ("docs/operating/kubernetes.md", "Archives on Kubernetes"),
    ],
)
def test_a_case_runs_each_section_that_has_commands(page, chapter, tmp_path):
    cases = "".join(path.read_text() for path in [KIND / "cases", *KIND.glob("*.sh")])
    text = (ROOT / page).read_text()
    if chapter:
        text = text.split(f"\n## {chapter}\n")[1].split("\n## ")[0]
    (tmp_path / "page.md").write_text(text)
    sections = runpy.run_path(PAGE)["commands"](tmp_path / "page.md")
    assert sections
    # .ci/bare runs these, which include the tests themselves.
    sections.pop("Quick start", None)
    # The tour has the README's example.
    sections.pop("Balsa", None)
    assert [each for each in sections if f"page {page} '{each}'" not in cases] == []
