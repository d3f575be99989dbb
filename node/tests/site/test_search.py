"""The site's search, with the titles of other manuals as queries. One page runs them all."""

import json
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import pytest

# Any edit of the manual can move a result from the third place to the fourth, so this is a few
# below the number that the manual reaches. Raise it when you mend misses.
LEAST_ANSWERED = 162
SEARCH = """(query) => {
    const bar = document.querySelector('#mdbook-searchbar');
    bar.value = query;
    bar.dispatchEvent(new KeyboardEvent('keyup'));
    return [...document.querySelectorAll('#mdbook-searchresults a')]
        .map((link) => link.href.split('?')[0].replace(/\\.html$/, '') + link.hash);
}"""


def read_answers():
    """The pages and sections that answer each title, as paths from the site's root."""
    text = Path(__file__).with_name("titles.txt").read_text("utf-8")
    answers = {}
    # An indented line continues the previous one.
    for line in text.replace("\n ", " ").splitlines():
        if line and not line.startswith("#"):
            title, pages = line.split(" =")
            answers[title] = {it[1:] if it[0] == "/" else f"docs/{it}" for it in pages.split()}
    return answers


ANSWERS = read_answers()


@pytest.fixture(scope="module")
def results(browser, site):
    """The sections that each title finds, in their order."""
    browser.open(f"{site}?search=quorum")
    # The index has loaded when the first search has a result.
    browser.find("//*[@id='mdbook-searchresults']//a")
    found = browser.evaluate(f"{json.dumps(list(ANSWERS))}.map({SEARCH})")
    assert browser.errors() == []
    return {
        title: [url.removeprefix(site) for url in urls]
        for title, urls in zip(ANSWERS, found, strict=True)
    }


def test_most_titles_are_answered_in_the_first_three_results(results):
    misses = []
    for title, sections in results.items():
        first = sections[:3]
        pages = [section.partition("#")[0] for section in first]
        if ANSWERS[title].isdisjoint(first + pages):
            misses.append(f"{title}: {' '.join(first)}")

    answered = len(results) - len(misses)
    print(f"{answered} of {len(results)} are answered. These are not:", *misses, sep="\n")
    assert answered >= LEAST_ANSWERED


def test_every_title_with_an_answer_finds_something(results):
    assert [title for title, sections in results.items() if ANSWERS[title] and not sections] == []


def test_no_result_is_from_internals_or_the_changelog(results):
    found = {section for sections in results.values() for section in sections}
    assert [it for it in found if it.startswith(("docs/internals/", "CHANGELOG"))] == []


def test_the_answers_exist(site):
    for answer in set().union(*ANSWERS.values()):
        page, _, anchor = answer.partition("#")
        with build_opener(ProxyHandler({})).open(f"{site}{page}.html") as response:
            assert not anchor or f'id="{anchor}"' in response.read().decode(), answer
