"""k8s/base/kvstore.wasm is checked in, so it must be what its sources compile to."""

import os
import pathlib

from conftest import ROOT

CHECKED_IN = (ROOT / "k8s/base/kvstore.wasm").read_bytes()
UPDATE = "k8s/base/kvstore.wasm is not up to date; run `make shipped-module`"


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


def test_the_module_is_small_enough_for_kubectl_apply():
    # kubectl stores a copy in base64 in an annotation, and all annotations may have 256 KiB.
    assert len(CHECKED_IN) < 150_000
