"""Tests of Balsa as users install it. `make test-package` runs them."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest
from shell import ROOT, run

TARGET = ROOT / os.environ.get("CARGO_TARGET_DIR", "target")
BINARY = ROOT / os.environ.get("BALSA_BINARY", TARGET / "static/balsa")
PACKAGES = os.environ.get("BALSA_PACKAGES")
BUILD_S = 3600


@pytest.fixture(scope="session", autouse=True)
def environment():
    """Nothing of the calling make or of the user's clusters, but the Rust of the checkout."""
    for name in list(os.environ):
        if name.startswith(("BALSA_", "MAKE", "CARGO_TARGET_DIR")) and name != "BALSA_CACHE":
            del os.environ[name]
    if shutil.which("rustup"):
        active = run("rustup", "show", "active-toolchain", cwd=ROOT)
        os.environ["RUSTUP_TOOLCHAIN"] = active.split()[0]


def make_package(binary, target, *variables, **options):
    # A debug binary is large, and would take a minute to compress well.
    fast = "DPKG_DEB_COMPRESSOR_LEVEL=0"
    variables = fast, f"BALSA_BINARY={binary}", f"CARGO_TARGET_DIR={target}", *variables
    return run("make", "-C", ROOT, "package", *variables, **options)


@pytest.fixture(scope="session")
def binary(tmp_path_factory):
    stripped = tmp_path_factory.mktemp("binary") / "the binary"
    run("strip", "-o", stripped, BINARY)
    # With only the build id, because the symbols of a debug binary are large.
    run("objcopy", "--only-keep-debug", stripped, stripped.with_name("balsa.debug"))
    modules = ["etcd.wasm", "ledger.wasm", "lock.wasm", "queue.wasm"]
    for name in [*modules, "balsa-etcd-import", "NOTICES", "balsa.cdx.json"]:
        shutil.copy(BINARY.with_name(name), stripped.parent)
    return stripped


@pytest.fixture(scope="session")
def packages(request, tmp_path_factory):
    if PACKAGES:
        return Path(PACKAGES).resolve()
    target = tmp_path_factory.mktemp("target")
    make_package(request.getfixturevalue("binary"), target)
    return target / "packages"


def build_module(balsa, directory):
    """The WebAssembly of a new project."""
    run(balsa, "module", "new", "basket", cwd=directory)
    build = "cargo", "build", "--release", "--target", "wasm32-wasip1"
    shared = f"CARGO_BUILD_BUILD_DIR={TARGET / 'module-new'}"
    run("env", shared, *build, cwd=directory / "basket", timeout=BUILD_S)
    return directory / "basket/target/wasm32-wasip1/release/basket.wasm"


@pytest.fixture
def clone(tmp_path):
    """A path for a repository. Cargo's copies of it are deleted after the test."""
    path = tmp_path / f"balsa-test-{os.getpid()}"
    yield path
    home = Path(os.environ.get("CARGO_HOME", Path.home() / ".cargo"))
    for copy in list(home.glob(f"git/*/{path.name}-*")):
        shutil.rmtree(copy)


@pytest.fixture(scope="session")
def docker():
    """Runs docker with an engine that has no way out, and has the image `host`."""
    if os.geteuid() != 0 or not shutil.which("mmdebstrap"):
        pytest.skip("without root and Debian's mmdebstrap")
    script, directory = ROOT / ".ci/docker", f"/var/tmp/balsa-hosts-{os.getpid()}"

    def docker(*arguments, **options):
        return run("docker", "--host", f"unix://{directory}/docker.sock", *arguments, **options)

    try:
        started = subprocess.run([script, "up", directory])
        if started.returncode == 77:
            pytest.skip("without containers")
        started.check_returncode()
        docker("import", run(Path(__file__).with_name("host-image"), timeout=BUILD_S), "host")
        docker("network", "create", "--internal", "hosts")
        yield docker
    finally:
        run(script, "down", directory)
