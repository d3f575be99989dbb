"""What the chart does with the objects that a cluster has already, and how Argo CD syncs it."""

import http.server
import json
import os
import shutil
import subprocess
import threading

import pytest
import yaml
from conftest import ROOT

CHART = ROOT / "k8s/helm/balsa"
KINDS = {
    "v1": ["ConfigMap", "Pod", "Service", "ServiceAccount"],
    "apps/v1": ["Deployment", "StatefulSet"],
    "batch/v1": ["Job"],
    "networking.k8s.io/v1": ["NetworkPolicy"],
    "policy/v1": ["PodDisruptionBudget"],
    "rbac.authorization.k8s.io/v1": ["Role", "RoleBinding"],
}

pytestmark = pytest.mark.skipif(not shutil.which("helm"), reason="without Helm")


def path_of(version):
    return "/api/v1" if version == "v1" else f"/apis/{version}"


def discovery():
    """The responses from which a client learns the kinds of objects, by path."""
    groups = []
    found = {"/version": {"major": "1", "minor": "34", "gitVersion": "v1.34.0"}}
    for version, kinds in KINDS.items():
        resources = [{"name": f"{it.lower()}s", "kind": it, "namespaced": True} for it in kinds]
        found[path_of(version)] = {"groupVersion": version, "resources": resources}
        if version != "v1":
            versions = [{"groupVersion": version, "version": "v1"}]
            groups.append({"name": version.removesuffix("/v1"), "versions": versions})
    return found | {"/api": {"versions": ["v1"]}, "/apis": {"groups": groups}}


@pytest.fixture
def upgrade(tmp_path):
    """Renders an upgrade against an API server that has these objects."""
    responses = discovery()

    class Api(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            found = responses.get(self.path.partition("?")[0])
            self.send_response(200 if found else 404)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps(found).encode() if found else b"")

        def log_message(self, *_):
            pass

    def upgrade(existing, *options):
        for each in existing:
            place = f"namespaces/default/{each['kind'].lower()}s/{each['metadata']['name']}"
            responses[f"{path_of(each['apiVersion'])}/{place}"] = each
        address = f"--kube-apiserver=http://127.0.0.1:{server.server_port}"
        command = ["helm", "template", "balsa", CHART, "--is-upgrade", "--dry-run=server", address]
        command += ["--disable-openapi-validation", "--take-ownership", *options]
        environment = {"HOME": str(tmp_path), "PATH": os.environ["PATH"]}
        return subprocess.run(command, capture_output=True, text=True, env=environment)

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Api) as server:
        threading.Thread(target=server.serve_forever).start()
        yield upgrade
        server.shutdown()


def installed(*options, chart=CHART):
    """The chart's objects, as Argo CD renders them."""
    text = subprocess.check_output(["helm", "template", "balsa", chart, *options], text=True)
    return list(yaml.load_all(text, yaml.CSafeLoader))


def only(objects, *kinds):
    return [each for each in objects if each["kind"] in kinds]


def annotations(each):
    return each["metadata"].get("annotations", {})


@pytest.mark.parametrize(
    ("stored", "wanted", "differs"),
    [
        ("8Gi", "16Gi", True),
        ("8Gi", "8G", True),
        ("8Gi", "8Gi", False),
        ("1536Mi", "1.5Gi", False),
        ("1T", "1000G", False),
        ("8200M", "8.2G", False),
        ("1181116006400m", "1.1Gi", False),
    ],
)
def test_another_size_of_the_volumes_names_the_steps(upgrade, stored, wanted, differs):
    [servers] = only(installed(), "StatefulSet")
    servers["spec"]["volumeClaimTemplates"][0]["spec"]["resources"]["requests"]["storage"] = stored
    ran = upgrade([servers], f"--set=storage.size={wanted}")
    assert ran.returncode == differs, ran.stderr
    assert ("kubernetes.md#enlarge-the-volumes" in ran.stderr) == differs


def test_without_the_statefulset_the_size_can_change(upgrade):
    ran = upgrade(only(installed(), "ConfigMap"), "--set=storage.size=16Gi")
    assert ran.returncode == 0 and "storage: 16Gi" in ran.stdout, ran.stderr


def test_one_upgrade_can_remove_servers(upgrade):
    ran = upgrade(only(installed("--set=replicas=5"), "StatefulSet", "ConfigMap"))
    assert ran.returncode == 0, ran.stderr


@pytest.mark.parametrize("options", [[], ["--set=rollout.enabled=true,partition=3"]])
def test_the_stored_values_of_the_last_release_roll_out(released, tmp_path, options):
    # With --reuse-values, the defaults that Helm has stored replace those of the new chart.
    # They can include `rollout` and `partition`, which each upgrade since 0.5.0 has passed on.
    chart = shutil.copytree(CHART, tmp_path / "balsa")
    shutil.copy(released / "helm/balsa/values.yaml", chart)
    objects = installed(*options, chart=chart)
    [servers] = only(objects, "StatefulSet")
    assert servers["spec"]["updateStrategy"]["rollingUpdate"] == {"partition": 0}
    assert objects == installed()


def step_in_argo_cd(each):
    """The phase and the wave. Argo CD reads Helm's annotations where its own are missing."""
    said = annotations(each)
    phase = said.get("argocd.argoproj.io/hook", said.get("helm.sh/hook", "Sync"))
    return phase, said.get("argocd.argoproj.io/sync-wave", said.get("helm.sh/hook-weight", "0"))


def test_argo_cd_gets_one_phase_and_one_wave():
    objects = installed()
    assert {step_in_argo_cd(each) for each in objects} == {("Sync", "0")}
