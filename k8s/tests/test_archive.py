"""The overlays and values for archives. k8s/tests/kind/archive.sh runs them on kind."""

# ruff: noqa: F811 (fixtures)
import json
import re
import shutil
import subprocess

import pytest
import yaml
from conftest import ROOT, pod_of, rendered
from references import SERVER, TOKEN_PATH, claims_of, container_of, has_labels, problems
from test_helm import by_name, chart, helm, leaves, render, toml_of  # noqa: F401
from test_schemas import problem

ARCHIVE = {"url": "s3://backups/balsa", "encryptTo": ["age1a", "age1b"]}
KEY = "--decrypt-with=/etc/balsa-restore/archive.key"


@pytest.fixture(params=["kustomize", "production", "helm", "helm with an account"])
def stages(request, tmp_path):
    """The objects while the servers run, and during a restore."""
    if request.param.startswith("helm"):
        values = {"archive": ARCHIVE, "storage": {"className": "a"}}
        values["serviceAccount"] = {"server": {"enabled": "account" in request.param}}
        render = request.getfixturevalue("render")
        return render(**values), render(**values, restore={"enabled": True})
    names = ["overlays/archive", "overlays/restore-archive"]
    if request.param == "kustomize":
        return [by_name(rendered(name)) for name in names]
    k8s = shutil.copytree(ROOT / "k8s", tmp_path / "k8s")
    file = k8s / "overlays/archive/kustomization.yaml"
    more = "images: [{name: balsa, newName: registry/balsa}]\ncomponents: [account]\n"
    file.write_text(file.read_text().replace("../../base", "../production") + more)
    texts = [subprocess.check_output(["kubectl", "kustomize", k8s / name]) for name in names]
    return [by_name(yaml.load_all(text, yaml.CSafeLoader)) for text in texts]


def test_only_the_job_restores_and_has_the_key_while_no_server_runs(stages):
    running, restoring = stages
    assert "restore" not in json.dumps([it for it in running.values() if it["kind"] != "ConfigMap"])
    key = ("secretName", "balsa-restore")
    assert [name for name, it in restoring.items() if key in leaves(it)] == ["Job/balsa-restore"]
    stopped = running["StatefulSet/balsa"]["spec"] | {"replicas": 0}
    assert restoring["StatefulSet/balsa"]["spec"] == stopped
    assert "balsa-archive" not in json.dumps(running["Deployment/balsa-client"])


def files_of(pod):
    """Its mounts, without the token with which only a server calls Kubernetes' API."""
    return [it for it in container_of(pod)["volumeMounts"] if it["mountPath"] != TOKEN_PATH]


def test_the_job_prepares_the_volume_of_the_first_server(stages):
    _, objects = stages
    servers, job = objects["StatefulSet/balsa"], objects["Job/balsa-restore"]
    claim = objects["PersistentVolumeClaim/data-balsa-0"]
    assert problem(job, "1.28") is problem(claim, "1.28") is None
    assert claim["spec"] == servers["spec"]["volumeClaimTemplates"][0]["spec"]
    assert has_labels(claim["metadata"]["labels"], SERVER)
    pod, server = pod_of(job), pod_of(servers)
    assert claims_of(pod) == {"/var/lib/balsa": "data-balsa-0"}
    assert "terminationGracePeriodSeconds" not in pod["spec"]
    assert files_of(pod)[:-1] == files_of(server)
    assert pod["spec"]["volumes"][-1]["secret"]["defaultMode"] == 0o440
    for key in ["serviceAccountName", "securityContext"]:
        assert pod["spec"][key] == server["spec"][key]
    for key in ["image", "env", "envFrom", "securityContext"]:
        assert container_of(pod)[key] == container_of(server)[key]
    assert ("name", "balsa-archive") in leaves(container_of(pod)["envFrom"])
    assert container_of(pod)["args"][2:] == ["--name=balsa-0", KEY]
    label = ("app.kubernetes.io/component", "restore")
    assert label in pod["metadata"]["labels"].items()
    assert label in leaves([it for it in objects.values() if it["kind"] == "NetworkPolicy"])


def accounts(objects):
    kinds = ("StatefulSet", "Deployment", "CronJob")
    pods = {name: pod_of(it) for name, it in objects.items() if it["kind"] in kinds}
    return {name: pod["spec"]["serviceAccountName"] for name, pod in pods.items()}


@pytest.mark.parametrize("tool", ["kustomize", "Helm"])
def test_only_the_recipe_gives_the_servers_an_account_of_their_own(tool, request, tmp_path):
    page = (ROOT / "docs/operating/kubernetes.md").read_text()
    recipe = page.split(f"### Archive with {tool}\n")[1].split("```")[1]
    if tool == "Helm":
        render = request.getfixturevalue("render")
        before = render(archive=ARCHIVE)
        after = render(**yaml.safe_load(recipe.removeprefix("yaml")))
    else:
        before = by_name(rendered("overlays/archive"))
        k8s = shutil.copytree(ROOT / "k8s", tmp_path / "k8s")
        [command] = re.findall(r".*components.*", recipe)
        subprocess.run(["sh", "-c", command], check=True, cwd=tmp_path)
        text = subprocess.check_output(["kubectl", "kustomize", k8s / "overlays/archive"])
        after = by_name(yaml.load_all(text, yaml.CSafeLoader))
    backup = by_name(rendered("overlays/nightly-backup"))
    # Users' cloud roles and access rules name this account.
    assert set(accounts(before).values()) == {"balsa"}
    expected = accounts(before | backup) | {"StatefulSet/balsa": "balsa-server"}
    assert accounts(after | backup) == expected
    assert problems(list(after.values())) == []


def test_each_account_has_its_own_annotations(render):
    server = {"enabled": True, "annotations": {"role": "new"}}
    objects = render(serviceAccount={"annotations": {"role": "old"}, "server": server})
    for name, role in [("balsa", "old"), ("balsa-server", "new")]:
        assert objects[f"ServiceAccount/{name}"]["metadata"]["annotations"] == {"role": role}


def test_values_and_config_make_one_section(render):
    objects = render(archive=ARCHIVE | {"secretName": "mine"}, config="archive.keep_ms = 604800000")
    expected = {"url": ARCHIVE["url"], "encrypt_to": ARCHIVE["encryptTo"], "keep_ms": 604800000}
    assert toml_of(objects)["archive"] == expected
    assert ("name", "mine") in leaves(objects["StatefulSet/balsa"])


def test_the_job_of_a_release_takes_a_point_a_source_and_the_servers_identity(render):
    restore = {"enabled": True, "url": "gs://a/b", "until": "2h ago", "secretName": "key"}
    objects = render(release="shop", restore=restore, podLabels={"use": "true"})
    pod = pod_of(objects["Job/shop-balsa-restore"])
    arguments = ["restore", "gs://a/b", "--name=shop-balsa-0", KEY, "--until=2h ago"]
    assert container_of(pod)["args"] == arguments
    expected = {("use", "true"), ("secretName", "key"), ("name", "shop-balsa-archive")}
    assert expected <= set(leaves(pod))
    claim = objects["PersistentVolumeClaim/data-shop-balsa-0"]
    assert claim["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep"


def test_a_plain_archive_needs_no_key(render):
    objects = render(config="archive.url = 's3://a'", restore={"enabled": True})
    arguments = container_of(pod_of(objects["Job/balsa-restore"]))["args"]
    assert arguments == ["restore", "s3://a", "--name=balsa-0"]
