"""The manual's site in a browser, and .ci/site on small projects. Run `make test-docs`."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[3]
WIDE = 1280
NARROW = 390
LEARN = ["install", "tour", "concepts", "guarantees"]
GROUPS = ["Build", "Operate", "Reference", "Internals", "More from the repository"]


def search(browser, word):
    browser.click("//*[@id='mdbook-search-toggle']")
    browser.type("//*[@id='mdbook-searchbar']", word)
    # Each letter has its own results.
    browser.find(f"""//*[@id='mdbook-searchresults-header'][contains(., "'{word}'")]""")


@pytest.mark.parametrize(
    ("word", "page"),
    [
        ("quorum", "docs/start/guarantees.html"),
        ("backpressure", "docs/reference/limits.html"),
        ("cron", "docs/modules/timers.html"),
        ("PITR", "docs/operating/recovery.html"),
    ],
)
def test_the_first_result_explains_the_word(browser, site, word, page):
    browser.open(site)
    search(browser, word)
    links = "document.querySelectorAll('#mdbook-searchresults a')"
    results = browser.evaluate(f"[...{links}].map((link) => link.href)")
    assert results and results[0].startswith(f"{site}{page}?"), "\n".join(results)

    browser.click("//*[@id='mdbook-searchresults']//a")
    # The new page highlights the word.
    browser.find("//main//mark")
    assert browser.evaluate("location.href") == results[0]
    assert browser.errors() == []


def visible_in_sidebar(browser, selector, attribute):
    elements = f"document.querySelectorAll('#mdbook-sidebar .chapter-item > span > {selector}')"
    visible = f"[...{elements}].filter((it) => it.checkVisibility())"
    return browser.evaluate(f"{visible}.map((it) => it.{attribute})")


def test_the_sidebar_shows_the_first_part_and_folds_the_rest(browser, site):
    browser.open(site)
    shown = visible_in_sidebar(browser, "a[href]", "pathname")
    for path, name in zip(shown, ["index", "docs/index", *LEARN, "api/index"], strict=True):
        assert path.endswith(f"/{name}.html")
    assert visible_in_sidebar(browser, "span", "textContent") == GROUPS

    # The middle of the line is neither the group's name nor its arrow.
    browser.click("//*[@id='mdbook-sidebar']//span[span='Build']")
    assert "Timers" in visible_in_sidebar(browser, "a[href]", "textContent")

    # A page opens its own group, and no other.
    browser.open(f"{site}docs/operating/kubernetes.html")
    shown = visible_in_sidebar(browser, "a[href]", "textContent")
    assert "Kubernetes" in shown and "Timers" not in shown


@pytest.mark.parametrize("crate", ["balsa_sdk", "balsa_build"])
def test_the_sidebar_leads_to_the_rustdoc(browser, site, crate):
    browser.open(site)
    browser.click("//*[@id='mdbook-sidebar']//a[contains(., 'rustdoc')]")
    browser.click(f"//main//a[@href='{crate}/index.html']")
    browser.find(f"//h1[contains(., 'Crate {crate}')]")
    assert browser.errors() == []


@pytest.mark.parametrize("width", [WIDE, NARROW])
@pytest.mark.parametrize("page", ["index", "docs/start/concepts"])
def test_a_page_fits_the_screen(browser, site, page, width):
    browser.open(f"{site}{page}.html", width)
    browser.save_screenshot(f"{Path(page).name}-{width}")
    search(browser, "quorum")
    browser.save_screenshot(f"search-{width}")
    content = "document.querySelector('#mdbook-content')"
    assert browser.evaluate(f"{content}.scrollWidth") <= width
    assert browser.errors() == []


class Project:
    """A small repository with a copy of the builder."""

    def __init__(self, root):
        self.root = root
        shutil.copytree(ROOT / ".ci/book", root / ".ci/book")
        shutil.copy(ROOT / ".ci/site", root / ".ci")
        # mdBook insists on the pages that book.toml leaves out of the search.
        self.write("README.md", "# Front\n\n[a](CHANGELOG.md) [b](docs/internals/page.md)\n")
        self.write("CHANGELOG.md", "# Changes\n")
        self.write("docs/internals/page.md", "# Inside\n")
        self.write("docs/README.md", "# All\n\n## Part\n\n| page |\n|---|\n| [Listed](page.md) |\n")
        self.write("tool/README.md", "# Tool\n\n## `Map<K>` -- a_b\n\n## Again\n\n## Again\n")
        self.write("src/lib.rs", "")
        self.write("rustdoc/balsa_sdk/index.html", "")
        self.write("rustdoc/balsa_build/index.html", "")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)

    def build(self, text, **env):
        self.write("docs/page.md", f"# Page\n\n{text}\n")
        env["PATH"] = f"{ROOT}/target/tools/mdbook/bin:{os.environ['PATH']}"
        command = [".ci/site", "rustdoc", "out"]
        return subprocess.run(command, cwd=self.root, env=env, capture_output=True, text=True)

    def render(self, text, **env):
        built = self.build(text, **env)
        assert built.returncode == 0, built.stderr
        return (self.root / "out/docs/page.html").read_text()


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("[a](gone.md)", "gone.md: no such file"),
        ("[a](../src/gone.rs)", "../src/gone.rs: no such file"),
        ("[a](../..)", "../..: no such file"),
        ("![a](gone.png)", "gone.png: no such file"),
        ("[a](#gone)", "page.html#gone: no such anchor"),
        ("[a](../tool/README.md#gone)", "../tool/index.html#gone: no such anchor"),
        ('<a href="/index.html">a</a>', "/index.html: no such file"),
        ("![a](//example.com/a.png)", "//example.com/a.png: loaded from another host"),
    ],
)
def test_a_broken_link_fails_the_build(project, text, error):
    built = project.build(text)
    assert built.returncode == 1
    assert f"docs/page.md: {error}" in built.stderr


def test_a_broken_link_in_the_rustdoc_fails_the_build(project):
    project.write("rustdoc/balsa_sdk/index.html", '<a href="ABI.md">a</a>')
    built = project.build("")
    assert built.returncode == 1
    assert "api/balsa_sdk/index.html: ABI.md: no such file" in built.stderr


def test_linked_pages_join_the_site_with_the_anchors_of_github(project):
    page = project.render("[a](../tool/README.md#mapk----a_b) [b\nc](../tool#again-1)")
    assert 'href="../tool/index.html#again-1"' in page
    sidebar = (project.root / "out/toc.html").read_text()
    assert sidebar.index("Part") < sidebar.index("Listed") < sidebar.index("Tool")


def test_sources_are_links_only_if_the_repository_is_known(project):
    text = "[a](../src/lib.rs#L1) [b](../src)"
    assert 'title="src/lib.rs">a</span>' in project.render(text)
    page = project.render(
        text, GITHUB_SERVER_URL="https://example.com", GITHUB_REPOSITORY="o/r", GITHUB_SHA="abc"
    )
    assert 'href="https://example.com/o/r/blob/abc/src/lib.rs#L1"' in page
    assert 'href="https://example.com/o/r/tree/abc/src"' in page


def test_no_text_is_swallowed(project):
    page = project.render("<NAME> {{#include a}} --flag `[a](b)`\n\n```rust\n# a[0](b)\n```")
    assert "&lt;NAME&gt; {{#include a}} --flag <code>[a](b)</code>" in page
    assert '<pre><code class="language-rs"># a[0](b)' in page


def test_a_directory_with_other_files_is_not_replaced(project):
    project.write("out/notes", "mine")
    assert "neither empty nor a site" in project.build("").stderr
    assert (project.root / "out/notes").exists()
