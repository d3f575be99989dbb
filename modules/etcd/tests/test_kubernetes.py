"""A real kube-apiserver with kubectl, on a store with kubeadm's certificates."""

import json
import secrets
import ssl

import pytest
from rig import free_ports, probe, until
from stores import Balsa, Etcd, Program, environment, run, tool

RULE = '[[allow]]\nwho = ["cert:kube-apiserver-etcd-client"]\ncall = ["*"]'


@pytest.fixture(scope="module")
def store(baseline, kubeadm_tls, tmp_path_factory):
    options = {"directory": tmp_path_factory.mktemp("store"), "tls": kubeadm_tls}
    with Etcd(**options) if baseline else Balsa(**options, toml=RULE) as store:
        yield store


class ApiServer(Program):
    def __init__(self, directory, port, store):
        self.port, self.token, self.context, tls = (
            port,
            secrets.token_hex(),
            store.context,
            store.tls,
        )
        (directory / "tokens").write_text(f"{self.token},tester,1,system:masters\n")
        (directory / "kubeconfig").touch()
        self.client = (
            tool("kubernetes", "bin/kubectl"),
            f"--kubeconfig={directory}/kubeconfig",
            f"--cache-dir={directory}/cache",
            f"--server=https://127.0.0.1:{port}",
            f"--certificate-authority={tls.ca}",
            f"--token={self.token}",
        )
        super().__init__(
            directory / "log",
            tool("kubernetes", "bin/kube-apiserver"),
            f"--etcd-servers={store.url()}",
            f"--etcd-cafile={tls.ca}",
            f"--etcd-certfile={tls.client_cert}",
            f"--etcd-keyfile={tls.client_key}",
            "--etcd-readycheck-timeout=10s",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--secure-port={port}",
            # Any key and any certificate for 127.0.0.1 will do.
            f"--tls-cert-file={tls.cert}",
            f"--tls-private-key-file={tls.key}",
            f"--service-account-key-file={tls.key}",
            f"--service-account-signing-key-file={tls.key}",
            "--service-account-issuer=tests",
            "--service-cluster-ip-range=10.96.0.0/24",
            f"--token-auth-file={directory}/tokens",
            "--authorization-mode=RBAC",
            "--event-ttl=5s",
            env=environment(GOGC=300),
        )

    def call(self, path, body=None):
        """The answer, or nothing if the call fails."""
        headers = {"authorization": f"Bearer {self.token}", "content-type": "application/json"}
        return probe(self.port, path, body, headers=headers, tls=self.context)

    def insist(self, path, body):
        """Creates an object. An attempt without an answer may have succeeded."""
        own = f"{path}/{body['metadata']['name']}"
        self.until(lambda: self.call(path, body) or self.call(own), f"{own} exists")

    def kubectl(self, line, **options):
        return run(*self.client, *line.split(), **options)

    def create(self, *objects, **options):
        text = "\n".join(map(json.dumps, objects))
        return self.kubectl("create --validate=false -f -", input=text, **options)

    def list(self, path):
        return json.loads(self.kubectl(f"get --raw {path}"))


@pytest.fixture(scope="module")
def kube(store, tmp_path_factory):
    with free_ports() as port, ApiServer(tmp_path_factory.mktemp("kube"), port, store) as kube:
        for path in "/readyz", "/api/v1/namespaces/default":
            kube.until(lambda path=path: kube.call(path), f"{path} answers")
        yield kube


def resource(kind, name, namespace=None, api="v1", **fields):
    metadata = {"name": name, "namespace": namespace}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, **fields}


def test_only_a_client_with_the_certificate_is_served(store):
    call = store.port(), "/v3/kv/range", {"key": "AA=="}
    context = ssl.create_default_context(cafile=store.tls.ca)
    assert not probe(*call)
    assert not probe(*call, tls=context)
    # From the CA of Kubernetes, which is not that of etcd.
    other = store.tls.client_cert.with_name("apiserver-kubelet-client")
    context.load_cert_chain(f"{other}.crt", f"{other}.key")
    assert not probe(*call, tls=context)
    assert probe(*call, tls=store.context)
    assert store.ctl("put", "by", "etcdctl") == "OK\n"


def test_pages_stay_at_their_revision_and_stale_updates_fail(kube):
    names = [f"map-{number:02}" for number in range(30)]
    kube.create(resource("Namespace", "pages"), *(resource("ConfigMap", n, "pages") for n in names))
    path = "/api/v1/namespaces/pages/configmaps"
    first = kube.list(f"{path}?limit=10")
    assert first["metadata"]["remainingItemCount"] == 20
    kube.kubectl("-n pages delete configmap map-20")
    rest = kube.list(f"{path}?continue={first['metadata']['continue']}")
    assert [item["metadata"]["name"] for item in first["items"] + rest["items"]] == names
    assert len(kube.kubectl("-n pages get configmaps -o name --chunk-size=7").split()) == 29

    stale = kube.kubectl("-n pages get configmap map-00 -o json")
    kube.kubectl("-n pages label configmap map-00 colour=red")
    assert "Conflict" in kube.kubectl("replace --validate=false -f -", input=stale, check=False)


def test_the_largest_objects_are_stored_and_listed(kube):
    data = {"file": "x" * 1_048_000}
    maps = [resource("ConfigMap", f"map-{number}", "large", data=data) for number in range(5)]
    kube.create(resource("Namespace", "large"), *maps)
    kube.kubectl("-n large label configmap map-0 colour=red")
    path = "/api/v1/namespaces/large/configmaps"
    assert [item["data"] == data for item in kube.list(path)["items"]] == [True] * 5
    kube.kubectl(f"delete --raw {path}")
    assert kube.list(path)["items"] == []
    huge = resource("ControllerRevision", "huge", api="apps/v1", data={"file": "x" * 1_700_000})
    assert "etcdserver: request is too large" in kube.create(huge, check=False)


def test_an_event_expires(kube):
    event = resource("Event", "brief", involvedObject={"namespace": "default"})
    until(lambda: kube.call("/api/v1/namespaces/default/events", event), "the event is stored")
    until(lambda: "brief" not in kube.kubectl("get events -o name"), "the event is gone")


class Custom:
    """A custom resource. It has a cache, which a Watch stream of its own keeps current."""

    def __init__(self, kube, number):
        # The API server's work for a new kind grows with the size of its group.
        self.kube, self.group = kube, f"group{number % 30}.example.com"
        self.kind, self.plural = f"Kind{number}", f"kind{number}s"
        self.path = f"/apis/{self.group}/v1/{self.plural}"

    def definition(self):
        schema = {"openAPIV3Schema": {"type": "object"}}
        version = {"name": "v1", "served": True, "storage": True, "schema": schema}
        names = {"kind": self.kind, "plural": self.plural}
        spec = {"group": self.group, "scope": "Cluster", "names": names, "versions": [version]}
        name, api = f"{self.plural}.{self.group}", "apiextensions.k8s.io/v1"
        return resource("CustomResourceDefinition", name, api=api, spec=spec)

    def add(self, name):
        self.kube.insist(self.path, resource(self.kind, name, api=f"{self.group}/v1"))

    def cached(self):
        answer = self.kube.call(f"{self.path}?resourceVersion=0")
        return answer and {item["metadata"]["name"] for item in json.loads(answer)["items"]}

    def wait_for(self, *names):
        self.kube.until(lambda: self.cached() == set(names), f"{self.path} has {names}")


@pytest.mark.long
def test_the_watches_of_300_custom_resources_outlive_the_store(kube, store, tmp_path):
    kinds = [Custom(kube, number) for number in range(300)]

    def add_to_each(name, *earlier):
        for kind in kinds:
            kind.add(name)
        for kind in kinds:
            kind.wait_for(name, *earlier)

    for kind in kinds:
        kube.insist("/apis/apiextensions.k8s.io/v1/customresourcedefinitions", kind.definition())
    # The first call begins to fill a cache.
    for kind in kinds:
        kind.cached()
    for kind in kinds:
        kind.wait_for()
    until(lambda: "kind0s" in kube.kubectl("api-resources -o name"), "kubectl knows the kinds")
    with Program(tmp_path / "log", *kube.client, "get", "kind0s", "--watch", "-o=name") as watch:
        add_to_each("before")
        watch.prints("/before")
        store.kill()
        store.start()
        add_to_each("after", "before")
        watch.prints("/after")
    kube.until(lambda: kube.call("/readyz"), "the API server is ready")
    # After this error it lists again, which would hide it.
    assert [line for line in kube.output().splitlines() if "watch chan error" in line][:5] == []
