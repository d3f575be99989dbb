"""k8s/base/kvstore.wasm is checked in, so it must be what its sources compile to."""

import json
import os
import pathlib

from conftest import ROOT, rendered

CHECKED_IN = (ROOT / "k8s/base/kvstore.wasm").read_bytes()
UPDATE = "k8s/base/kvstore.wasm is not up to date; run `make shipped-module`"
# What Kubernetes allows for all annotations of an object, with their names.
ANNOTATION_BYTES_MAX = 256 * 1024
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"


def read_number(data, at):
    """An unsigned LEB128, and where it ends."""
    value = shift = 0
    while True:
        byte = data[at]
        at += 1
        value |= (byte & 127) << shift
        shift += 7
        if byte < 128:
            return value, at


def custom_section(module, name):
    at = 8
    while at < len(module):
        kind = module[at]
        size, start = read_number(module, at + 1)
        at = start + size
        if kind == 0:
            length, start = read_number(module, start)
            if module[start : start + length] == name:
                return module[start + length : at]
    raise AssertionError(f"there is no section {name}")


def test_the_module_has_the_metadata_of_a_new_build():
    path = os.environ.get("BALSA_KVSTORE_WASM")
    assert path, "BALSA_KVSTORE_WASM is not set; run `make test-manifests`"
    built = pathlib.Path(path).read_bytes()
    metadata = custom_section(built, b"balsa.module")
    assert custom_section(CHECKED_IN, b"balsa.module") == metadata, UPDATE


def toml_that_the_readme_adds() -> str:
    """The `[[module]]` of "Swap modules by ConfigMap". Its file goes into another ConfigMap."""
    step = (ROOT / "README.md").read_text().split("Swap modules by ConfigMap")[1]
    toml = step.split("```toml\n")[1].split("```")[0]
    added = toml[toml.rindex("\n[[module]]") :]
    assert 'path = "modules.d/' in added
    return added


def test_the_configmap_fits_a_plain_kubectl_apply_after_the_readmes_swap() -> None:
    [configmap] = [each for each in rendered("base") if each["kind"] == "ConfigMap"]
    assert "kvstore.wasm" in configmap["binaryData"]
    configmap["data"]["balsa.toml"] += toml_that_the_readme_adds()
    configmap["metadata"] |= {"annotations": {}, "namespace": "n" * 63}

    # kubectl stores the whole object in an annotation, as a line of JSON.
    last_applied = json.dumps(configmap, separators=(",", ":")) + "\n"
    assert len(LAST_APPLIED) + len(last_applied) <= ANNOTATION_BYTES_MAX
