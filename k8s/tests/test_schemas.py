"""All objects match the schemas of the supported versions of Kubernetes, without unknown fields."""

import pytest
from conftest import OVERLAYS, rendered
from kubernetes_validate import utils as schemas

VERSIONS = ["1.28", "1.31", "1.34", "1.37"]
# The validator ignores the domain of an API group, so it is checked here.
GROUPS = {
    "v1",
    "apps/v1",
    "batch/v1",
    "networking.k8s.io/v1",
    "policy/v1",
    "rbac.authorization.k8s.io/v1",
    "storage.k8s.io/v1",
}
# Operators define these, so Kubernetes has no schema for them.
DEFINED_ELSEWHERE = {
    "monitoring.coreos.com/v1": ["ServiceMonitor", "PrometheusRule"],
    "cert-manager.io/v1": ["Issuer", "Certificate"],
}


def problem(item, version):
    if item["kind"] in DEFINED_ELSEWHERE.get(item["apiVersion"], []):
        return None
    if item["apiVersion"] not in GROUPS:
        return f"{item['apiVersion']} is unknown"
    try:
        # Without a schema for the version, the validator uses an older one.
        used = schemas.validate(item, version, strict=True)
        return None if used == version else f"there is no schema for {version}"
    except schemas.ValidationError as error:
        return f"{'.'.join(map(str, error.path))}: {error.message}"
    except (schemas.SchemaNotFoundError, schemas.VersionNotSupportedError) as error:
        return error.message


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("overlay", OVERLAYS)
def test_all_objects_are_valid(overlay, version):
    for each in rendered(overlay):
        assert problem(each, version) is None, each["metadata"]["name"]


def service(**fields):
    return {"apiVersion": "v1", "kind": "Service", "metadata": {"name": "test"}, **fields}


@pytest.mark.parametrize(
    "item",
    [
        service(apiVersion="policy/v1beta1", kind="PodDisruptionBudget"),
        service(apiVersion="networking.k8s.oi/v1", kind="NetworkPolicy"),
        service(kind="Sevice"),
        service(spec={"selectors": {}}),
        service(spec={"ports": [{"port": "x"}]}),
    ],
)
def test_a_mistake_is_found(item):
    assert problem(item, "1.37") is not None


def test_a_version_without_a_schema_is_an_error():
    assert problem(service(), "1.37") is None
    assert problem(service(), "1.99") is not None
