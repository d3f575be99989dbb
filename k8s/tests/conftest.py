"""Functions for the tests of manifests and scripts.

`make test-manifests` runs them, with the tools of target/venv in PATH.
"""

import functools
import os
import pathlib
import subprocess
import tempfile

import pytest
import yaml

ROOT = pathlib.Path(__file__).resolve().parents[2]
OVERLAYS = ["base", "restore"] + sorted(
    f"overlays/{path.parent.name}" for path in ROOT.glob("k8s/overlays/*/kustomization.yaml")
)


@functools.cache
def rendered_text(overlay):
    command = ["kubectl", "kustomize", ROOT / "k8s" / overlay]
    return subprocess.run(command, check=True, capture_output=True, text=True).stdout


def rendered(overlay):
    """The objects of an overlay. The caller may change them."""
    return list(yaml.safe_load_all(rendered_text(overlay)))


def rendered_with(overlay, *components):
    """The objects of an overlay to which a user has added components."""
    with tempfile.TemporaryDirectory() as name:
        directory = pathlib.Path(name).resolve()
        paths = [os.path.relpath(ROOT / "k8s" / it, directory) for it in [overlay, *components]]
        kustomization = {"resources": paths[:1], "components": paths[1:]}
        (directory / "kustomization.yaml").write_text(yaml.safe_dump(kustomization))
        return rendered(directory)


@pytest.fixture(scope="session")
def released(tmp_path_factory):
    """The directory k8s of the newest release."""
    commit = (ROOT / ".ci/releases").read_text().splitlines()[-1].split()[0]
    command = ["git", "archive", commit, "k8s"]
    archive = subprocess.run(command, cwd=ROOT, capture_output=True)
    if archive.returncode != 0:
        pytest.skip("without the history")
    directory = tmp_path_factory.mktemp("released")
    subprocess.run(["tar", "-x"], cwd=directory, input=archive.stdout, check=True)
    return directory / "k8s"


def pod_of(workload):
    """The pod template of a workload, or the pod itself."""
    spec = workload["spec"]
    if workload["kind"] == "CronJob":
        spec = spec["jobTemplate"]["spec"]
    return spec.get("template", workload)
