""".ci/sbom, on this checkout. The tests of packages and images look for its files."""

import json
import re
import runpy
import subprocess

import pytest
from checkout import ROOT

SCRIPT = ROOT / ".ci/sbom"


@pytest.fixture(scope="module")
def written(tmp_path_factory):
    directory = tmp_path_factory.mktemp("sbom")
    subprocess.run([SCRIPT, directory, "ledger"], check=True)
    return directory


def test_the_sbom_has_what_is_linked_and_no_tools(written):
    text = (written / "balsa.cdx.json").read_text()
    sbom = json.loads(text)
    needs = {it["ref"]: it["dependsOn"] for it in sbom["dependencies"]}
    linked = [sbom["metadata"]["component"]["bom-ref"]]
    for each in linked:
        linked += set(needs[each]) - set(linked)
    for name in ["cargo/wasmtime@", "/zstd@1.", "/mimalloc@3.", "/kvstore-wasm@", "/glibc@2."]:
        assert name in " ".join(linked)
    assert "pkg:generic/wasi-libc" in linked
    assert re.search(r"/(rust-std|rustc[-\w]*)@1\.", " ".join(linked))
    names = {it["name"] for it in sbom["components"]}
    assert names >= {"ledger", "balsa-etcd-import"}
    assert not names & {"insta", "cc", "serde_derive", "windows-sys", "hostile"}
    assert str(ROOT) not in text


def test_each_crate_has_the_text_of_a_licence(written):
    index, *texts = re.split(r"^--- \[\d+\] -+$", (written / "NOTICES").read_text(), flags=re.M)
    found = {
        name: "".join(texts[int(number) - 1] for number in re.findall(r"\d+", numbers))
        for name, numbers in re.findall(r"^(\S+) .*\n((?:    .*\n)+)", index, re.M)
    }
    for each in json.loads((written / "balsa.cdx.json").read_text())["components"]:
        if each["purl"].startswith("pkg:cargo/"):
            assert "warrant" in found[each["name"]].lower(), each["name"]
    assert "Microsoft Corporation" in found["mimalloc"]
    assert "Fabrice Bellard" in found["quickjs-ng"]
    assert "LLVM Exceptions" in found["cranelift-bitset"]


def test_an_unknown_licence_or_c_library_is_an_error(tmp_path):
    script = runpy.run_path(SCRIPT)
    with pytest.raises(SystemExit, match="new has no text for 'MIT AND Zlib'"):
        script["standard_texts"]("new", "MIT AND Zlib")
    with pytest.raises(SystemExit, match="new-sys links a C library"):
        script["bundled_in"]({"name": "new-sys", "links": "new", "manifest_path": tmp_path})
