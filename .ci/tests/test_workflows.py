"""The workflows for GitHub, and what `.ci/publish` refuses."""

import json
import os
import re
import shutil
import subprocess
import tarfile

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
    steps = " ".join(re.findall(r"^ +\.ci/together .*", PHASES.replace("\\\n", ""), re.M))
    phases = {it.removesuffix("-built") for it in re.findall(r"test-[\w-]+", steps)}
    # A job builds its own tests, and has time for Kubernetes, the site and the simulator.
    phases -= {"test-build", "test-beside", "test-links"}
    further = {"check", "previous", "test-kubernetes", "test-docs", "test-seeds"}
    assert targets("tests.yml") == phases | further


def test_the_nightly_jobs_have_each_long_test():
    parts = re.search(r"^LONG='([^']*)'", PHASES, re.M)[1].split()
    assert targets("nightly.yml") == {"audit", *parts}


def test_the_jobs_build_with_the_image_of_the_dockerfile():
    # YAML reads the key `on` as true.
    inputs = yaml.safe_load((WORKFLOWS / "make.yml").read_text())[True]["workflow_call"]["inputs"]
    assert f"ARG RUST={inputs['image']['default']}\n" in (ROOT / "docker/Dockerfile").read_text()


def test_the_images_of_others_have_full_names():
    texts = [path.read_text() for path in (ROOT / "docker/Dockerfile", *WORKFLOWS.iterdir())]
    images = re.findall(r'(?:ARG \w+=|image: |default: )"?([\w./-]+:[\w.-]+)', "".join(texts))
    assert images and all(image.startswith("docker.io/library/") for image in images), images


def test_a_trial_run_reaches_no_job_that_can_publish():
    release = jobs("release.yml")

    def needs_a_tag(name):
        needs = release[name].get("needs", [])
        earlier = [needs] if isinstance(needs, str) else needs
        is_guarded = release[name].get("if") == "github.event_name == 'push'"
        return is_guarded or any(map(needs_a_tag, earlier))

    for name, job in release.items():
        can_publish = "write" in job.get("permissions", {}).values() or "secrets." in str(job)
        assert needs_a_tag(name) == can_publish, name


def test_packages_for_npm_name_the_repository_that_npm_trusts(tmp_path):
    shutil.copytree(ROOT / ".ci", tmp_path / ".ci")
    (tmp_path / "Cargo.toml").write_text('version = "9.0.0"\n')
    (tmp_path / "packages").mkdir()
    expected = []
    for name, source in ("balsa-client", "client"), ("balsa-sdk", "module"):
        manifest = ROOT / "sdk/typescript" / source / "package.json"
        with tarfile.open(tmp_path / f"packages/{name}-9.0.0.tgz", "w:gz") as tarball:
            tarball.add(manifest, "package/package.json")
        repository = {"type": "git", "url": "git+https://example.com/Team/store.git"}
        expected.append(json.loads(manifest.read_text()) | {"repository": repository})
    (tmp_path / "npm").write_text('#!/bin/sh\ntar -xOzf "$2" package/package.json; echo ,\n')
    (tmp_path / "npm").chmod(0o755)
    env = {"PATH": f"{tmp_path}:{os.defpath}", "CARGO_TARGET_DIR": str(tmp_path)}
    env |= {"GITHUB_SERVER_URL": "https://example.com", "GITHUB_REPOSITORY": "Team/store"}
    ran = run(tmp_path / ".ci/publish", "npm", env=env, check=True)
    assert json.loads(f"[{ran.stdout.rstrip().removesuffix(',')}]") == expected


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
