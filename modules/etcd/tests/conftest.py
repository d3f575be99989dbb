"""Fixtures. docs/internals/testing.md describes these tests."""

import contextlib
import json

import pytest
from client import Client
from stores import Balsa, Etcd, ReusableBalsa, Tls, run, tool


def pytest_addoption(parser):
    parser.addoption("--baseline", action="store_true", help="test etcd in place of Balsa")
    parser.addoption("--left-out", action="store_true", help="run the Go tests in left_out.toml")
    parser.addoption("--attempts", type=int, default=3, help="of a Go test that times out")
    parser.addoption("--go-timeout", default="5m", help="of each attempt")
    parser.addoption("--seeds", default="10-29", help="FIRST-LAST, for the long comparison")


@pytest.fixture(scope="session")
def baseline(pytestconfig):
    return pytestconfig.getoption("baseline")


@pytest.fixture
def start(tmp_path_factory):
    """start(Balsa or Etcd, **options) is a new cluster, until the test ends."""
    with contextlib.ExitStack() as stack:
        yield lambda kind, **options: stack.enter_context(
            kind(tmp_path_factory.mktemp(kind.__name__), **options)
        )


@pytest.fixture
def start_store(start, baseline):
    """Starts the kind of cluster that is tested: Balsa with `toml`, or etcd with `flags`."""
    return lambda toml="", flags=(), **options: (
        start(Etcd, flags=flags, **options) if baseline else start(Balsa, toml=toml, **options)
    )


class Pool(contextlib.ExitStack):
    """Lends empty clusters with default settings."""

    def __init__(self, kind, paths):
        super().__init__()
        self.kind, self.paths, self.idle = kind, paths, {}

    @contextlib.contextmanager
    def lend(self, size=1):
        if store := self.idle.pop(size, None):
            store.empty()
        else:
            store = self.enter_context(self.kind(self.paths.mktemp("pool"), size))
        print(f"the logs of {store.url()} are in {store.directory}")
        yield store
        if self.idle.setdefault(size, store) is not store:
            store.close()


@pytest.fixture(scope="session")
def pool(baseline, tmp_path_factory):
    with Pool(Etcd if baseline else ReusableBalsa, tmp_path_factory) as pool:
        yield pool


@pytest.fixture
def store(pool):
    """One empty node."""
    with pool.lend() as store:
        yield store


@pytest.fixture
def etcd(start):
    """One empty node of the real etcd."""
    return start(Etcd)


@pytest.fixture
def client(store):
    with Client(store) as client:
        yield client


@pytest.fixture(scope="session")
def kubeadm_tls(tmp_path_factory):
    """The certificates that kubeadm makes for etcd, and for kube-apiserver as its client."""
    kubeadm, pki = tool("kubernetes", "bin/kubeadm"), tmp_path_factory.mktemp("pki")
    api = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
    # With all of this given, kubeadm only writes files. It refuses a loopback address.
    node = api | {
        "kind": "InitConfiguration",
        "localAPIEndpoint": {"advertiseAddress": "192.0.2.10"},
        "nodeRegistration": {"name": "control-plane", "criSocket": f"unix://{pki}/unused"},
    }
    cluster = api | {
        "kind": "ClusterConfiguration",
        "kubernetesVersion": run(kubeadm, "version", "--output=short").strip(),
        "certificatesDir": str(pki),
    }
    (pki / "config").write_text(f"---\n{json.dumps(node)}\n---\n{json.dumps(cluster)}")
    client = "apiserver-etcd-client"
    for name in "etcd-ca", "etcd-server", client, "ca", "apiserver-kubelet-client":
        run(kubeadm, "init", "phase", "certs", name, "--config", pki / "config")
    names = "etcd/ca.crt", "etcd/server.crt", "etcd/server.key", f"{client}.crt", f"{client}.key"
    return Tls(*(pki / name for name in names))
