"""Servers may read their own volume claims, and no other pod gets a token for that."""

# ruff: noqa: F811 (fixtures)
import json

import pytest
from conftest import pod_of, rendered, rendered_with
from references import TOKEN_PATH, container_of, environment, problems
from test_helm import by_name, chart, helm, render  # noqa: F401
from test_schemas import problem


@pytest.fixture(params=["base", "production with an account", "helm", "helm with an account"])
def objects(request):
    has_account = "account" in request.param
    if request.param.startswith("helm"):
        render = request.getfixturevalue("render")
        return render(serviceAccount={"server": {"enabled": has_account}})
    components = ["overlays/archive/account"] if has_account else []
    return by_name(rendered_with("overlays/production" if has_account else "base", *components))


def token_mounts(workload):
    mounts = container_of(pod_of(workload)).get("volumeMounts", [])
    return [each["name"] for each in mounts if each["mountPath"].rstrip("/") == TOKEN_PATH]


def test_each_server_names_its_claim_and_may_only_get_it(objects):
    servers = objects["StatefulSet/balsa"]
    role = objects["Role/balsa"]
    binding = objects["RoleBinding/balsa"]
    assert problems(list(objects.values())) == []
    assert {problem(each, "1.28") for each in [servers, role, binding]} == {None}

    # Kubernetes expands only variables that are defined earlier.
    variables = container_of(pod_of(servers))["env"]
    at = [each["name"] for each in variables].index("BALSA_VOLUME_CLAIM")
    [template] = servers["spec"]["volumeClaimTemplates"]
    assert variables[at - 1]["valueFrom"] == {"fieldRef": {"fieldPath": "metadata.name"}}
    assert (
        variables[at]["value"] == f"{template['metadata']['name']}-$({variables[at - 1]['name']})"
    )

    claims = [f"{template['metadata']['name']}-balsa-{ordinal}" for ordinal in range(9)]
    rule = {"apiGroups": [""], "resources": ["persistentvolumeclaims"], "verbs": ["get"]}
    rules = [each for each in role["rules"] if "persistentvolumeclaims" in each["resources"]]
    assert rules == [rule | {"resourceNames": claims}]
    assert binding["roleRef"]["name"] == role["metadata"]["name"]
    account = pod_of(servers)["spec"]["serviceAccountName"]
    assert {"kind": "ServiceAccount", "name": account} in binding["subjects"]


def test_only_the_servers_have_a_token_for_the_api(objects):
    servers = objects["StatefulSet/balsa"]
    [name] = token_mounts(servers)
    [volume] = [each for each in pod_of(servers)["spec"]["volumes"] if each["name"] == name]
    token, authority, namespace = volume["projected"]["sources"]
    assert "audience" not in token["serviceAccountToken"]
    files = [token["serviceAccountToken"], *authority["configMap"]["items"]]
    files += namespace["downwardAPI"]["items"]
    assert [each["path"] for each in files] == ["token", "ca.crt", "namespace"]

    backup = by_name(rendered("overlays/nightly-backup"))["CronJob/balsa-backup"]
    for other in [objects["Deployment/balsa-client"], backup]:
        spec = pod_of(other)["spec"]
        assert spec["automountServiceAccountToken"] is False
        for volume in spec["volumes"]:
            for source in volume.get("projected", {}).get("sources", []):
                assert "audience" in source.get("serviceAccountToken", {"audience": ""})


def test_a_release_that_opts_out_needs_no_role_and_can_still_verify_tokens(render):
    objects = render(volumeIdentity={"enabled": False}, tls={"provision": False})
    assert [name for name in objects if name.startswith("Role")] == []
    assert token_mounts(objects["StatefulSet/balsa"]) == ["api-token"]
    assert "BALSA_VOLUME_CLAIM" not in json.dumps(objects)
    # Waiting for a majority needs no Role.
    assert environment(pod_of(objects["StatefulSet/balsa"]))["BALSA_STATEFUL_SET"] == "balsa"


def test_a_release_without_volume_identity_may_read_no_claim(render):
    objects = render(volumeIdentity={"enabled": False})
    assert problems(list(objects.values())) == []
    assert "persistentvolumeclaims" not in json.dumps(objects["Role/balsa"])


@pytest.mark.parametrize(
    "values",
    [
        {"tls": {"provision": False}},
        {"config": "tls.peers = 'off'"},
        {"config": "tls.peers = 'required'"},
        {"volumeIdentity": {"enabled": None}},
    ],
)
def test_volume_identity_is_on_unless_it_is_turned_off(render, values):
    objects = render(**values)
    assert objects["Role/balsa"]["rules"][0]["resources"] == ["persistentvolumeclaims"]
    assert "BALSA_VOLUME_CLAIM" in environment(pod_of(objects["StatefulSet/balsa"]))


@pytest.mark.parametrize("path", [TOKEN_PATH, f"{TOKEN_PATH}/"])
def test_a_release_that_mounts_a_token_already_keeps_that_one(render, path):
    servers = render(extraVolumeMounts=[{"name": "mine", "mountPath": path}])["StatefulSet/balsa"]
    assert token_mounts(servers) == ["mine"]
    assert "BALSA_VOLUME_CLAIM" in environment(pod_of(servers))
