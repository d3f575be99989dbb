""".ci/manual, which keeps old releases and apply versions off the pages for users."""

import subprocess

import pytest
from checkout import ROOT

RELEASES = "# Commits.\nc2421df80b527670 3 0.1.0\nf2c971ead9e1b534 3 0.2.0\n"


def check(root, text, page="README.md"):
    for name, content in [(".ci/releases", RELEASES), (page, text)]:
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(content)
    return subprocess.run([ROOT / ".ci/manual", root], capture_output=True, text=True)


@pytest.mark.parametrize(
    ("text", "words"),
    [
        ("A leader of `c2421df8` refuses it.", "c2421df8"),
        ("It needs apply\nversion 4.", "apply version"),
        ("Earlier [releases](a.md) ignore it.", "Earlier releases"),
        ("It was optional before format 3.", "before format 3"),
        ("Nodes before **0.2.0** run no migration.", "Nodes before 0.2.0"),
        ("Upgrade all nodes to\n0.2.0.", "nodes to 0.2.0"),
        ("| since 0.2.0 |\n| a migration |", "since 0.2.0"),
    ],
)
def test_a_mention_is_reported_with_its_line(tmp_path, text, words):
    ran = check(tmp_path, f"```sh\ntrue\n```\n\n{text}\n")
    assert ran.returncode == 1
    assert f'README.md:5: "{words}"' in ran.stderr


@pytest.mark.parametrize(
    "text",
    [
        'Add `.performed_by("0.2.0")`. On the data of 0.2.0 or later it is only recorded.',
        "The migration runs on data from 0.1.0.",
        "```rust\n\n/// Before 0.2.0, names were case-sensitive.\n```",
        "`BALSA_HOLD_APPLY_VERSION`, `apply_version` and `... needs apply version N`",
        "See [Upgrades](upgrades.md#until-the-apply-version-switches).",
        "Each release of the chart runs Balsa 0.3.0, with nodes on 10.2.0.1.",
        "Keep the previous release of your module.",
    ],
)
def test_versions_of_modules_and_literal_names_pass(tmp_path, text):
    ran = check(tmp_path, text)
    assert (ran.returncode, ran.stderr) == (0, "")


@pytest.mark.parametrize(
    ("directory", "name", "status"),
    [
        ("docs", "operating/etcd.md", 1),
        ("sdk", "ABI.md", 1),
        ("modules", "new/README.md", 1),
        ("node", "project/README.md.in", 1),
        ("docs", "operating/upgrades.md", 0),
        ("docs", "internals/formats.md", 0),
        (".", "CHANGELOG.md", 0),
        ("sdk", "node_modules/a/README.md", 0),
    ],
)
def test_only_pages_for_users_are_checked(tmp_path, directory, name, status):
    assert check(tmp_path, "Since apply version 4.", f"{directory}/{name}").returncode == status
