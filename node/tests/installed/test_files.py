"""The files that `make package` writes."""

import json
import re

import pytest
from conftest import make_package
from shell import run


def test_each_file_has_a_checksum(packages):
    checked = run("sha256sum", "--check", "SHA256SUMS", cwd=packages).splitlines()
    files = [file for file in packages.iterdir() if file.name != "SHA256SUMS"]
    assert sorted(checked) == sorted(f"{file.name}: OK" for file in files)
    assert sorted(file.suffix for file in files) == [".deb", ".debug", ".gz", ".tgz"]


def test_the_symbol_file_has_the_name_and_the_build_id_of_the_tarball(packages, tmp_path):
    [tarball] = packages.glob("*.tar.gz")
    run("tar", "-xf", tarball, "--strip-components=1", cwd=tmp_path)
    [build_id] = re.findall(r"Build ID: \w{40}", run("readelf", "--notes", tmp_path / "bin/balsa"))
    assert build_id in run("readelf", "--notes", str(tarball).replace(".tar.gz", ".debug"))


def test_the_symbols_of_another_build_are_not_packaged(binary, tmp_path):
    (tmp_path / "balsa").hardlink_to(binary)
    (tmp_path / "balsa.debug").symlink_to("/bin/sh")
    assert "symbols of another build" in make_package(tmp_path / "balsa", tmp_path, status=2)


def test_the_tarball_has_modules_and_the_tool_for_etcd(packages, tmp_path):
    run("tar", "-xf", *packages.glob("*.tar.gz"), "--strip-components=1", cwd=tmp_path)
    module = tmp_path / "share/balsa/modules/etcd.wasm"
    assert "etcdserverpb.KV" in run(tmp_path / "bin/balsa", "module", "inspect", module)
    for name in ["ledger", "lock", "queue"]:
        part = module.with_stem(name)
        assert f"{name}.v1." in run(tmp_path / "bin/balsa", "module", "inspect", part)
    assert "--from" in run(tmp_path / "bin/balsa-etcd-import", "--help")


def test_the_tarball_has_each_page_that_its_manual_links_to(packages, tmp_path):
    run("tar", "-xf", *packages.glob("*.tar.gz"), cwd=tmp_path)
    link = re.compile(r"\]\(([\w./-]+\.md)")
    pages = tmp_path.rglob("*.md")
    linked = {page.parent / path for page in pages for path in link.findall(page.read_text())}
    assert linked and [page for page in linked if not page.exists()] == []


def test_both_packages_name_each_crate_that_the_binary_mentions(binary, packages, tmp_path):
    run("tar", "-xf", *packages.glob("*.tar.gz"), "--strip-components=1", cwd=tmp_path)
    run("dpkg-deb", "--extract", *packages.glob("*.deb"), tmp_path)
    # From the locations of panics.
    paths = re.findall(rb"/registry/src/[^/]+/([\w.+-]+)/src/", binary.read_bytes())
    mentioned = {path.decode() for path in paths}
    assert len(mentioned) > 100
    for doc in [tmp_path / "share/doc/balsa", tmp_path / "usr/share/doc/balsa"]:
        components = json.loads((doc / "balsa.cdx.json").read_text())["components"]
        assert mentioned - {f"{it['name']}-{it.get('version')}" for it in components} == set()
        assert "GNU LESSER GENERAL PUBLIC LICENSE" in (doc / "NOTICES").read_text()


def test_the_same_binary_gives_the_same_bytes(binary, packages, tmp_path):
    make_package(binary, tmp_path / "a target", umask=0o077)
    again = tmp_path / "a target/packages/SHA256SUMS"
    assert again.read_text() == (packages / "SHA256SUMS").read_text()


@pytest.mark.parametrize(
    ("file", "error"),
    [("none", "there is no file none"), ("LICENSE", "is not a program"), ("/bin/sh", "is dynamic")],
)
def test_only_a_static_binary_is_packaged(file, error, tmp_path):
    assert error in make_package(file, tmp_path, status=2)
    assert list(tmp_path.iterdir()) == []
