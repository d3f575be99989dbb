"""The workflows for GitHub, and what `.ci/publish` refuses."""

import os
import re
import shutil
import subprocess

import pytest
import yaml
from checkout import ROOT

WORKFLOWS = ROOT / ".github/workflows"
ACTIONLINT = shutil.which(ROOT / "target/tools/actionlint/bin/actionlint") or shutil.which(
    "actionlint"
)
PHASES = (ROOT / ".ci/phases").read_text()


def run(*command, **options):
    return subprocess.run(command, capture_output=True, text=True, **options)


def jobs(name):
    return yaml.safe_load((WORKFLOWS / name).read_text())["jobs"]


def targets(name):
    return set(" ".join(jobs(name)["test"]["strategy"]["matrix"]["targets"]).split())


@pytest.mark.skipif(not ACTIONLINT, reason="without actionlint")
def test_actionlint():
    ran = run(ACTIONLINT, *WORKFLOWS.iterdir(), cwd=ROOT)
    assert (ran.returncode, ran.stdout + ran.stderr) == (0, "")
    misspelt = (WORKFLOWS / "release.yml").read_text().replace("needs: files", "needs: file")
    assert '"file" which does not exist' in run(ACTIONLINT, "-", input=misspelt).stdout


def test_the_jobs_have_each_phase_of_ci():
    steps = " ".join(re.findall(r"^ +\.ci/together .*", PHASES, re.M))
    phases = {it.removesuffix("-built") for it in re.findall(r"test-[\w-]+", steps)}
    # A job builds its own tests, and has no others beside those on Kubernetes.
    phases -= {"test-build", "test-beside"}
    assert targets("tests.yml") == phases | {"check", "previous", "test-kubernetes"}


def test_the_nightly_jobs_have_each_long_test():
    parts = re.search(r"^LONG='([^']*)'", PHASES, re.M)[1].split()
    assert targets("nightly.yml") == {"audit", "test-tools", *parts}


def test_the_jobs_build_with_the_image_of_the_dockerfile():
    image = jobs("make.yml")["make"]["container"]["image"]
    assert f"ARG RUST={image}\n" in (ROOT / "docker/Dockerfile").read_text()


@pytest.mark.parametrize(
    ("version", "tag", "date", "error"),
    [
        ("9.0.0", "v9.0.0", "2030-01-01", ""),
        ("9.0.0-rc.1", "v9.0.0-rc.1", "unreleased", ""),
        ("9.0.0", "v9.0.1", "2030-01-01", "asks for v9.0.0"),
        ("9.0.0", "v9.0.0", "unreleased", "no date for 9.0.0"),
        ("0.2.0", "v0.2.0", "2030-01-01", "0.2.0 is released"),
    ],
)
def test_a_tag_must_fit_the_version_and_the_changelog(tmp_path, version, tag, date, error):
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    for name in "docker", "docs", "k8s", "sdk/typescript/client", "sdk/typescript/module":
        (tmp_path / name).mkdir(parents=True)
    (tmp_path / "Cargo.toml").write_text(f'version = "{version}"\n')
    (tmp_path / "README.md").write_text(f"balsa:{version}\n")
    (tmp_path / "CHANGELOG.md").write_text(f"## {version} - {date}\n")
    ran = run(tmp_path / ".ci/publish", "check", env=os.environ | {"GITHUB_REF_NAME": tag})
    assert ran.returncode == bool(error) and error in ran.stderr
