"""Deleting or pruning manifests deletes no data."""

# ruff: noqa: F811 (fixtures)
import re
import shlex

import pytest
from conftest import OVERLAYS, ROOT, rendered
from test_helm import chart, helm, render  # noqa: F401

LABEL = "balsa/data"
AGAINST_PRUNING = {
    "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
    "kustomize.toolkit.fluxcd.io/prune": "disabled",
}


def claims(objects):
    """The metadata of the claims, by name."""
    found = [each["metadata"] for each in objects if each["kind"] == "PersistentVolumeClaim"]
    return {each["name"]: each for each in found}


def is_never_pruned(claim):
    return claim.get("annotations", {}).items() >= AGAINST_PRUNING.items()


def test_an_upgrade_with_pruning_keeps_the_claims(released):
    checked = set()
    for file in released.glob("**/kustomization.yaml"):
        if "kind: Component" in file.read_text():
            continue
        overlay = str(file.parent.relative_to(released))
        for name, claim in claims(rendered(file.parent)).items():
            checked.add(name)
            if not is_never_pruned(claim):
                assert name in claims(rendered(overlay)), overlay
    assert checked == {"balsa-backups", "data-balsa-0"}


def assert_keeps_data(objects):
    for claim in claims(objects).values():
        assert is_never_pruned(claim) and claim["labels"][LABEL] == "true"
    for each in objects:
        if each["kind"] == "StatefulSet":
            policy = each["spec"].get("persistentVolumeClaimRetentionPolicy", {})
            assert "Delete" not in policy.values()


@pytest.mark.parametrize("overlay", OVERLAYS)
def test_a_kustomization_protects_its_claims(overlay):
    assert_keeps_data(rendered(overlay))


def test_the_chart_protects_its_claims(render):
    restoring = render(restore={"enabled": True, "url": "s3://a"}).values()
    assert claims(restoring)
    assert_keeps_data([*restoring, *render().values()])


def deletions(text):
    """Each `kubectl delete -k` of a directory in k8s: the directory, and the claims it deletes."""
    for command in re.findall(r"kubectl\b[^`\n]* delete [^`#|;&\n]*", text.replace("\\\n", " ")):
        if directory := re.search(r" (?:-k|--kustomize)[ =](?:\./)?k8s/(\S+)", command):
            selector = re.search(r" (?:-l|--selector)[ =](\S+)", command)
            terms = shlex.split(selector[1])[0].split(",") if selector else []
            kept = {term[1:] for term in terms if term.startswith("!")}
            owned = claims(rendered(directory[1])).items()
            yield directory[1], [name for name, it in owned if not kept & it["labels"].keys()]


def test_no_command_of_the_manual_deletes_a_claim_with_its_kustomization():
    patterns = ["README.md", "docs/**/*.md", "k8s/README.md", "k8s/**/kustomization.yaml"]
    files = [file for pattern in patterns for file in ROOT.glob(pattern)]
    found = [(file, *each) for file in files for each in deletions(file.read_text())]
    assert found
    assert [(file, directory) for file, directory, deleted in found if deleted] == []


@pytest.mark.parametrize("selector", ["", "--selector '!other'", f"-l {LABEL}"])
def test_a_command_that_deletes_a_claim_is_found(selector):
    text = f"Run `kubectl delete -k k8s/restore {selector}`."
    assert list(deletions(text)) == [("restore", ["data-balsa-0"])]
