"""The packaged Helm chart, without a cluster. k8s/tests/kind/helm.sh installs it on kind."""

import base64
import json
import re
import shutil
import subprocess
import tomllib

import pytest
import yaml
from conftest import ROOT, rendered
from references import container_of, environment, problems
from test_references import VERSION
from test_schemas import problem

WASM = b"\0asm\1\0\0\0" + bytes(range(256))
ZSTD = b"\x28\xb5\x2f\xfd" + bytes(range(256))
HELM_LABELS = ["app.kubernetes.io/instance", "app.kubernetes.io/managed-by", "helm.sh/chart"]


def package(directory, root=ROOT):
    return subprocess.check_output([root / "k8s/helm/package", directory], text=True).strip()


@pytest.fixture(scope="module")
def chart(tmp_path_factory):
    return package(tmp_path_factory.mktemp("chart"))


@pytest.fixture
def helm():
    if not shutil.which("helm"):
        pytest.skip("without Helm")

    def helm(*arguments, **values):
        command = ["helm", *arguments, "--values", "-"]
        return subprocess.run(command, input=json.dumps(values), capture_output=True, text=True)

    return helm


@pytest.fixture
def render(helm, chart):
    def render(*options, release="balsa", **values):
        ran = helm("template", release, chart, "--namespace", "here", *options, **values)
        assert ran.returncode == 0, ran.stderr
        return by_name(yaml.load_all(ran.stdout, yaml.CSafeLoader))

    return render


def by_name(objects):
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in objects}


def encoded(data):
    return base64.encodebytes(data).decode()


def toml_of(objects, name="balsa"):
    return tomllib.loads(objects[f"ConfigMap/{name}"]["data"]["balsa.toml"])


def modules_of(objects):
    files = dict(objects["ConfigMap/balsa"]["binaryData"])
    volumes = objects["StatefulSet/balsa"]["spec"]["template"]["spec"]["volumes"]
    [modules] = [each for each in volumes if each["name"] == "modules-d"]
    for source in modules["projected"]["sources"]:
        more = objects.get(f"ConfigMap/{source['configMap']['name']}", {}).get("binaryData", {})
        files |= {f"modules.d/{name}": text for name, text in more.items()}
    sections = toml_of(objects)["module"]
    return {each["name"]: base64.b64decode(files[each["path"]]) for each in sections}


def test_the_defaults_equal_the_manifests(render):
    release = render()
    base = by_name(rendered("base"))
    for each in release.values():
        assert each["metadata"].pop("namespace") == "here"
        for label in HELM_LABELS:
            del each["metadata"]["labels"][label]
    # The files are compared without comments and line breaks.
    for objects in [release, base]:
        config = objects["ConfigMap/balsa"]
        config["data"]["balsa.toml"] = json.dumps(toml_of(objects), sort_keys=True)
        for name, text in config["binaryData"].items():
            config["binaryData"][name] = base64.b64decode(text)
    assert release == base


def test_the_package_has_the_version_and_depends_only_on_the_contents(chart, tmp_path):
    shutil.copytree(ROOT / "k8s/helm", tmp_path / "k8s/helm", copy_function=shutil.copy)
    again = package(tmp_path / "new directory", tmp_path)
    assert again.endswith(f"/new directory/balsa-{VERSION}.tgz")
    subprocess.run(["cmp", chart, again], check=True)


def test_helm_lint_reports_nothing(helm):
    ran = helm("lint", "--strict", ROOT / "k8s/helm/balsa")
    assert ran.returncode == 0, ran.stdout + ran.stderr


def test_a_module_may_begin_with_a_skippable_frame(render):
    packed = b"\x50\x2a\x4d\x18\0\0\0\0" + ZSTD
    assert modules_of(render(modules={"packed": encoded(packed)}))["packed"] == packed


def test_modules_keep_their_bytes_and_change_only_the_configmap(render, tmp_path):
    (tmp_path / "a").write_text(encoded(WASM), encoding="utf-8-sig", newline="\r\n")
    before = render()
    after = render(
        f"--set-file=modules.kvstore={tmp_path}/a",
        modules={"packed": encoded(ZSTD), "removed": "", "unset": None},
        config='[log]\nlevel = "debug"',
    )
    assert modules_of(after) == {**modules_of(before), "kvstore": WASM, "packed": ZSTD}
    assert [name for name in after if after[name] != before[name]] == ["ConfigMap/balsa"]


@pytest.mark.parametrize("sizes", [[85], [85, 178], [90, 90, 90], [20] * 13, [1, 200, 1]])
def test_modules_fit_a_client_side_apply_unless_one_alone_is_too_large(render, sizes):
    modules = {f"m{at}": WASM + bytes([at]) * kib * 1024 for at, kib in enumerate(sizes)}
    before = render()
    after = render(modules={name: encoded(data) for name, data in modules.items()})
    assert modules_of(after) == modules_of(before) | modules
    assert after["StatefulSet/balsa"] == before["StatefulSet/balsa"]
    large = [text for text in map(json.dumps, after.values()) if len(text) > 256 * 1024]
    assert len(large) == sum(kib > 190 for kib in sizes)
    assert all("ServerSideApply=true" in text for text in large)


def test_the_key_value_store_can_be_replaced_or_left_out(render):
    assert modules_of(render(modules={"kvstore-wasm": encoded(WASM)})) == {"kvstore-wasm": WASM}
    objects = render(modules={"a": encoded(WASM)}, kvstore={"enabled": False})
    assert modules_of(objects) == {"a": WASM}


def test_config_is_merged_and_text_stays_text(render):
    config = r"""
        node.drain_wait_ms = 0
        limits.query_fuel = 60_000_000_000
        otlp.sample_ratio = 0.5
        storage.cache_bytes = "1 GiB"
        web.origins = []
        allow = [{who = ["cert:{{ .Release.Name }} \"ä\" \\ \n---\n"], call = ["*"]}]
        [[module]]
        name = "kvstore-wasm"
        allow_breaking = true
        [[module]]
        name = "large"
        path = "/modules/large.wasm"
        [[module]]
        name = "fetched"
        url = "https://modules.example/fetched.wasm"
        sha256 = "00"
    """
    text = " {{ ä }}\r\n---\n\n"
    objects = render(config="\ufeff" + config.replace("\n", "\r\n"), files={"1.0": text})
    base = toml_of(by_name(rendered("base")))
    expected = base | tomllib.loads(config)
    expected["node"] |= base["node"]
    expected["module"][0]["path"] = "kvstore.wasm"
    # As JSON, 1.0 differs from 1.
    assert json.dumps(toml_of(objects), sort_keys=True) == json.dumps(expected, sort_keys=True)
    assert objects["ConfigMap/balsa"]["data"]["1.0"] == text


def test_replicas_and_required_tls_reach_all_objects(render):
    config = (ROOT / "k8s/base/balsa.toml").read_text()
    config = config.replace('"optional"', '"required"').replace("replicas = 3", "")
    objects = render(replicas=5, tls={"secretName": "mine"}, config=config)
    assert problems(list(objects.values())) == []
    assert toml_of(objects)["cluster"] == {"replicas": 5}
    assert {it["appProtocol"] for it in objects["Service/balsa"]["spec"]["ports"]} == {"https"}
    assert '"balsa-tls"' not in json.dumps(objects)


def test_a_target_changes_only_the_configmap_and_finds_its_secret(render):
    config = """
        [[target]]
        name = "payments"
        modules = ["booking"]
        url = "http://payments:8400"
        header_files = { x-api-key = "/etc/balsa-targets/payments.key" }
        give_up_after_ms = 86_400_000
        retry_on = [429, "ABORTED"]
    """
    before, after = (render(targets={"secretName": "mine"}, config=it) for it in ["", config])
    assert [name for name in after if after[name] != before[name]] == ["ConfigMap/balsa"]
    got, given = toml_of(after)["target"], tomllib.loads(config)["target"]
    assert json.dumps(got, sort_keys=True) == json.dumps(given, sort_keys=True)
    server = leaves(after["StatefulSet/balsa"])
    assert {("secretName", "mine"), ("mountPath", "/etc/balsa-targets")} <= set(server)
    assert ("secretName", "mine") not in leaves(after["Deployment/balsa-client"])
    assert after["NetworkPolicy/balsa"]["spec"]["policyTypes"] == ["Ingress"]


def test_members_can_be_fewer_than_pods(render):
    objects = render(replicas=5, members=3)
    assert objects["StatefulSet/balsa"]["spec"]["replicas"] == 5
    assert toml_of(objects)["cluster"]["replicas"] == 3


def leaves(value, key=None):
    if isinstance(value, dict):
        return [leaf for key, each in value.items() for leaf in leaves(each, key)]
    if isinstance(value, list):
        return [leaf for each in value for leaf in leaves(each, key)]
    return [(key, str(value))]


def test_another_release_shares_no_name_selector_or_address(render):
    objects = render(release="shop")
    assert toml_of(objects, "shop-balsa")["cluster"]["name"] == "shop-balsa"
    assert container_of(objects["StatefulSet/shop-balsa"]["spec"]["template"]).pop("name")
    named = [it for it in leaves(objects) if it != ("value", "/etc/balsa")]
    shared = {key for key, text in named if "balsa" in text.replace("shop-balsa", "")}
    assert shared == {
        *("app.kubernetes.io/part-of", "helm.sh/chart", "kubectl.kubernetes.io/default-container"),
        *("audience", "balsa.toml", "image", "mountPath"),
    }


def test_values_reach_the_objects(render):
    pod = {
        "affinity": {"podAntiAffinity": {}},
        "automountServiceAccountToken": True,
        "imagePullSecrets": [{"name": "pull"}],
        "nodeSelector": {"disk": "fast"},
        "priorityClassName": "high",
        "tolerations": [{"operator": "Exists"}],
    }
    unchanged = {
        "extraEnv": [{"name": "A", "value": "1"}],
        "extraVolumeMounts": [{"name": "more", "mountPath": "/more"}],
        "extraVolumes": [{"name": "more", "secret": {"secretName": "more"}}],
        "client": {"extraEnv": [{"name": "B", "value": "2"}]},
        "networkPolicy": {"from": [{"ipBlock": {"cidr": "10.0.0.0/8"}}]},
        "podAnnotations": {"a": "true"},
        "podLabels": {"b": "1"},
        "podSecurityContext": {"runAsUser": 1000660000},
        "resources": {"limits": {"memory": "4Gi"}},
        "serviceAccount": {"annotations": {"e": "f"}},
        "service": {"type": "NodePort", "annotations": {"c": "d"}},
    }
    objects = render(
        **pod,
        **unchanged,
        clusterDomain="example",
        image={"repository": "host:1/b", "tag": "1.10@sha256:0", "pullPolicy": "Always"},
        storage={"size": "64Gi", "className": "local"},
    )
    assert {problem(each, "1.28") for each in objects.values()} == {None}
    renamed = {("storage", "64Gi"), ("storageClassName", "local"), ("imagePullPolicy", "Always")}
    assert {*leaves(unchanged), *renamed} <= set(leaves(objects))
    server = objects["StatefulSet/balsa"]["spec"]["template"]
    client = objects["Deployment/balsa-client"]["spec"]["template"]
    assert server["spec"].items() >= pod.items()
    assert container_of(server)["image"] == "host:1/b:1.10@sha256:0"
    assert container_of(client)["image"] == "balsa-client:1.10"
    assert environment(client)["BALSA_ENDPOINTS"].endswith(".svc.example.:6000")
    assert "cluster.local" not in json.dumps(objects)


def pods_of(objects):
    names = ["StatefulSet/balsa", "Deployment/balsa-client"]
    return [objects[name]["spec"]["template"] for name in names]


def test_common_labels_reach_all_objects_and_pods_but_no_selector(render):
    objects = render(commonLabels={"team": "1"})
    for each in [*objects.values(), *pods_of(objects)]:
        assert each["metadata"]["labels"].pop("team") == "1"
    assert objects == render()


def test_openshift_assigns_the_users_of_all_pods(render):
    for pod in pods_of(render(openshift=True)):
        keys = pod["spec"]["securityContext"].keys() - {"fsGroupChangePolicy"}
        assert keys == {"runAsNonRoot", "seccompProfile"}


def test_with_ipv6_all_ports_listen_on_it(render):
    objects = render(ipv6=True)
    assert {"[::]:6000", "[::]:6001", "[::]:6080"} <= set(toml_of(objects)["node"].values())
    assert objects["Service/balsa"]["spec"]["ipFamilyPolicy"] == "PreferDualStack"


def test_values_that_an_older_chart_has_stored_lack_the_newer_keys(render):
    newer = ["serviceAccount", "commonLabels", "ipv6", "openshift", "archive", "restore"]
    newer += ["volumeIdentity"]
    assert render(**dict.fromkeys(newer)) == render(serviceAccount={"server": None}) == render()


def test_the_client_and_the_policy_are_optional(render):
    objects = render(client={"enabled": False}, networkPolicy={"enabled": False})
    missing = by_name(rendered("base")).keys() - objects.keys()
    assert missing == {"Deployment/balsa-client", "NetworkPolicy/balsa"}


MISTAKES = {
    "needs archive.url or restore.url": {"restore": {"enabled": True}},
    "archive.url is missing": {"archive": {"encryptTo": ["age1a"]}},
    "has a private key": {"archive": {"url": "s3://a", "encryptTo": ["AGE-SECRET-KEY-1A"]}},
    "serviceAccount.server.enabled": {"serviceAccount": {"server": {"annotations": {"a": ""}}}},
    "the chart sets app.kubernetes.io/name": {"commonLabels": {"app.kubernetes.io/name": "a"}},
    "replicaCount": {"replicaCount": 3},
    "replicas": {"replicas": 10},
    "tag": {"image": {"tag": 1.10}},
    "members is 5 but replicas is only 3": {"members": 5},
    "at most 52": {"fullnameOverride": "a" * 53},
    "modules.path is not a .wasm": {"modules": {"path": "counter.wasm"}},
    "modules.cut is not a .wasm": {"modules": {"cut": encoded(WASM)[:-2]}},
    "have 281 KiB": {"modules": {"a": encoded(WASM)}, "files": {"b": "b" * 280 * 1024}},
    "there is no module": {"kvstore": {"enabled": False}},
    "line 2": {"config": "[log]\nlevel = debug"},
    "tls must be a section": {"config": "tls = true"},
    "tls.peers must be": {"config": "tls.peers = true"},
    "the chart sets node.data_dir": {"config": "node.data_dir = '/tmp'"},
    "use the value replicas": {"config": "cluster.replicas = 5"},
    "a list of sections": {"config": "[module]\nname = 'a'"},
    "[[target]]": {"config": "[target]\nname = 'a'"},
    "modules.a is missing": {"config": "[[module]]\nname = 'a'\npath = 'a.wasm'"},
    "has both /a and modules.a": {
        "config": "[[module]]\nname = 'a'\npath = '/a'",
        "modules": {"a": encoded(WASM)},
    },
    "the chart writes balsa.toml": {"files": {"balsa.toml": "a"}},
}


@pytest.mark.parametrize("message", MISTAKES)
def test_a_mistake_is_named(helm, chart, message):
    ran = helm("template", chart, **MISTAKES[message])
    assert ran.returncode == 1 and message in ran.stderr, ran.stderr


@pytest.mark.parametrize(("key", "message"), [("modules", "in base64"), ("files", "is not text")])
def test_binary_values_are_refused_because_helm_would_damage_them(helm, chart, key, message):
    ran = helm("template", chart, f"--set-file={key}.a={ROOT}/k8s/base/kvstore.wasm")
    # Helm 3.17 refuses this file before the chart sees it.
    assert ran.returncode == 1
    assert message in ran.stderr or "control characters" in ran.stderr


def test_a_published_chart_names_the_published_images(helm, tmp_path, monkeypatch):
    monkeypatch.setenv("BALSA_IMAGE", "registry.example.com/Team/store")
    text = subprocess.check_output(["helm", "template", package(tmp_path)], text=True)
    images = set(re.findall(r'image: "?([^:]+)', text))
    assert images == {"registry.example.com/team/store", "registry.example.com/team/store-client"}


@pytest.mark.parametrize("mode", ["optional", "required"])
@pytest.mark.parametrize(
    ("tls", "secret"),
    [
        ({}, "balsa-tls"),
        ({"provision": None}, "balsa-tls"),
        ({"provision": False}, None),
        ({"secretName": "mine"}, None),
    ],
)
def test_servers_create_their_secret_unless_the_user_brings_it(render, mode, tls, secret):
    objects = render(tls=tls, config=f"tls.peers = '{mode}'")
    assert problems(list(objects.values())) == []
    server = objects["StatefulSet/balsa"]["spec"]["template"]
    assert environment(server).get("BALSA_TLS_SECRET") == secret


def test_the_client_uses_no_tls_at_a_port_that_has_none(render):
    client = render(config="tls.clients = 'off'")["Deployment/balsa-client"]
    assert "BALSA_CREDENTIALS" not in environment(client["spec"]["template"])
