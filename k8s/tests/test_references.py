"""The objects of each overlay fit together, and fit balsa.toml, the images and the compose file."""

import re
import tomllib

import pytest
import yaml
from conftest import OVERLAYS, ROOT, pod_of, rendered
from references import CLIENT, SERVER, problems

# Overlays without a cluster of their own, and those that have the objects that they refer to.
BESIDE = {
    "overlays/cert-manager": ["base"],
    "overlays/monitoring": ["base"],
    "overlays/nightly-backup": ["base"],
    "overlays/restore": ["overlays/nightly-backup", "base"],
    "restore": ["base"],
}
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
DOCKERFILE = (ROOT / "docker/Dockerfile").read_text()
IMAGES = {
    "StatefulSet": "balsa",
    "Deployment": "balsa-client",
    "Pod": "balsa",
    "CronJob": "balsa-client",
}


def complete(overlay):
    return [each for part in [overlay, *BESIDE.get(overlay, [])] for each in rendered(part)]


def workloads(objects):
    return [each for each in objects if each["kind"] in IMAGES]


# test_archive.py checks the one that has no running servers.
@pytest.mark.parametrize("overlay", [it for it in OVERLAYS if it != "overlays/restore-archive"])
def test_the_objects_fit_together(overlay):
    assert problems(complete(overlay)) == []


@pytest.mark.parametrize("overlay", OVERLAYS)
def test_all_objects_have_the_common_label_and_no_namespace(overlay):
    for each in rendered(overlay):
        assert each["metadata"]["labels"]["app.kubernetes.io/part-of"] == "balsa"
        assert "namespace" not in each["metadata"]


def test_the_configuration_for_etcd_differs_only_in_module_and_memory():
    files = [ROOT / "k8s" / each / "balsa.toml" for each in ["base", "overlays/etcd"]]
    base, etcd = (tomllib.loads(file.read_text()) for file in files)
    del etcd["node"]["client_memory_bytes"]
    assert etcd == base | {"module": etcd["module"]}


def test_a_server_in_production_has_the_memory_to_receive_a_snapshot():
    def mib(size):
        number, unit = re.fullmatch(r"(\d+) ?([MG])iB?", size).groups()
        return int(number) * {"M": 1, "G": 1024}[unit]

    [servers] = [it for it in rendered("overlays/production") if it["kind"] == "StatefulSet"]
    container = pod_of(servers)["spec"]["containers"][0]
    [cache] = [it["value"] for it in container["env"] if it["name"] == "BALSA_STORAGE__CACHE_BYTES"]
    memory = mib(container["resources"]["limits"]["memory"])
    # The rule of docs/operating/sizing.md.
    clients = memory / 4
    assert 2.3 * mib(cache) + clients + 320 <= memory


def images(overlay):
    return {
        IMAGES[each["kind"]]: pod_of(each)["spec"]["containers"][0]["image"]
        for each in workloads(rendered(overlay))
    }


def test_images_have_the_version_in_cargo_toml():
    names = ["balsa", "balsa-client"]
    assert images("base") == {name: f"{name}:{VERSION}" for name in names}
    assert images("overlays/production") == images("base")
    assert images("restore") == images("overlays/restore") == {"balsa": f"balsa:{VERSION}"}
    assert images("overlays/nightly-backup") == {"balsa-client": f"balsa-client:{VERSION}"}
    assert images("overlays/kind") == {name: f"localhost:5001/{name}:{VERSION}" for name in names}
    assert set(re.findall(r"^ARG VERSION=(.*)$", DOCKERFILE, re.MULTILINE)) == {VERSION}


def test_images_have_the_users_and_ports_in_the_manifests():
    assert set(re.findall(r"^USER (.*)$", DOCKERFILE, re.MULTILINE)) == {"65532:65532"}
    assert set(re.findall(r"--chown=(\S+)", DOCKERFILE)) == {"65532:65532"}
    assert re.findall(r"^EXPOSE (.*)$", DOCKERFILE, re.MULTILINE) == ["6000 6001 6080"]
    for each in workloads(complete("overlays/restore")):
        context = pod_of(each)["spec"]["securityContext"]
        assert {context[key] for key in ["runAsUser", "runAsGroup", "fsGroup"]} == {65532}


def test_the_compose_file_fits_its_configuration_and_the_dockerfile():
    compose = yaml.safe_load((ROOT / "docker/compose.yaml").read_text())
    toml = tomllib.loads((ROOT / "docker/balsa.toml").read_text())
    services = compose["services"]
    client = services["client"]
    nodes = [f"balsa-{at}" for at in range(toml["cluster"]["replicas"])]
    assert list(services) == ["certs", *nodes, "client"]
    directory = toml["tls"]["dir"]
    for at, name in enumerate(nodes):
        service = services[name]
        assert service["hostname"] == name
        assert service["image"] == f"balsa:{VERSION}"
        assert service["volumes"] == [
            f"data-{at}:/var/lib/balsa",
            f"node-tls:{directory}:ro",
            ".:/etc/balsa",
        ]
        assert list(service["depends_on"]) == ["certs"]
        # Without the peer port.
        ports = [(6000 + 100 * at, 6000), (6080 + 100 * at, 6080)]
        assert service["ports"] == [f"127.0.0.1:{host}:{port}" for host, port in ports]
    data = [f"data-{at}" for at in range(len(nodes))]
    assert list(compose["volumes"]) == ["tls", "node-tls", *data]
    assert toml["node"] == {
        "data_dir": "/var/lib/balsa/data",
        "client_addr": "0.0.0.0:6000",
        "peer_addr": "0.0.0.0:6001",
        "http_addr": "0.0.0.0:6080",
        "advertise_client_addr": "{name}:6000",
        "advertise_peer_addr": "{name}:6001",
    }
    assert client["image"] == f"balsa-client:{VERSION}"
    assert client["environment"] == {
        "BALSA_ENDPOINTS": ",".join(f"{name}:6000" for name in nodes),
        "BALSA_CREDENTIALS": directory,
    }
    assert client["volumes"] == [f"node-tls:{directory}:ro"]
    assert list(client["depends_on"]) == nodes
    # One service builds each image: concurrent builds with the same tag can fail.
    targets = [each["build"]["target"] for each in services.values() if "build" in each]
    assert targets == ["client", "server"]
    assert set(targets) <= set(re.findall(r"^FROM \S+ AS (\S+)$", DOCKERFILE, re.MULTILINE))


def test_dockerignore_names_files_that_exist():
    for line in (ROOT / ".dockerignore").read_text().splitlines():
        if line.startswith("!"):
            assert (ROOT / line[1:]).exists(), line


# --- `problems` finds mistakes --------------------------------------------------------------------

SPEC = "StatefulSet balsa spec"
POD = f"{SPEC} template spec"
CONTAINER = f"{POD} containers 0"
CLIENT_CONTAINER = "Deployment balsa-client spec template spec containers 0"
INGRESS = "NetworkPolicy balsa spec ingress"
RESTORE = "Pod balsa-restore spec"
CLAIM = "PersistentVolumeClaim data-balsa-0"
MODULE = "ConfigMap balsa binaryData kvstore.wasm"
TOML = "ConfigMap balsa data balsa.toml"
# Paths and wrong values; None removes the value.
MISTAKES = [
    (f"{SPEC} replicas", 5),
    (f"{SPEC} serviceName", "balsa"),
    (f"{SPEC} updateStrategy rollingUpdate partition", 9),
    (f"{SPEC} updateStrategy rollingUpdate partition", None),
    (f"{SPEC} updateStrategy rollingUpdate maxUnavailable", 1),
    (f"{SPEC} podManagementPolicy", "OrderedReady"),
    (f"{SPEC} template metadata labels", CLIENT),
    (f"{SPEC} selector matchLabels", CLIENT),
    (f"{SPEC} volumeClaimTemplates 0 metadata name", "other"),
    (f"{SPEC} volumeClaimTemplates 0 spec storageClassName", "other"),
    (f"{POD} volumes 0 configMap name", "other"),
    (f"{POD} enableServiceLinks", True),
    (f"{POD} automountServiceAccountToken", True),
    (f"{POD} serviceAccountName", "default"),
    (f"{POD} topologySpreadConstraints 0 labelSelector matchLabels", CLIENT),
    (f"{POD} terminationGracePeriodSeconds", 60),
    (f"{CONTAINER} startupProbe terminationGracePeriodSeconds", None),
    (f"{CONTAINER} livenessProbe terminationGracePeriodSeconds", None),
    (f"{CONTAINER} env 6 value", "other"),
    ("Role balsa rules 3 apiGroups", [""]),
    ("Role balsa rules 5 resourceNames", None),
    (f"{CONTAINER} volumeMounts 1 subPath", "balsa.toml"),
    (f"{CONTAINER} volumeMounts 1 mountPath", "/etc/other"),
    (f"{CONTAINER} readinessProbe httpGet port", "client"),
    (f"{CONTAINER} livenessProbe httpGet path", "/readyz"),
    (f"{CONTAINER} ports 1 containerPort", 6002),
    (f"{CONTAINER} ports 1 name", "raft"),
    (f"{CONTAINER} resources requests memory", "256Mi"),
    (f"{CONTAINER} resources limits cpu", "1"),
    (f"{CONTAINER} env 0 name", "NAMESPACE"),
    (f"{CONTAINER} env 1 value", "{name}.balsa:6000"),
    ("Service balsa-headless spec clusterIP", None),
    ("Service balsa-headless spec publishNotReadyAddresses", None),
    ("Service balsa spec ports 0 port", 6001),
    ("Service balsa spec ports 0 targetPort", "grpc"),
    ("Service balsa spec selector", CLIENT),
    ("PodDisruptionBudget balsa spec selector matchLabels", CLIENT),
    ("PodDisruptionBudget balsa spec maxUnavailable", 2),
    (f"{INGRESS} 0 from 0 podSelector", {}),
    (f"{INGRESS} 0 from", None),
    (f"{INGRESS} 1 ports", None),
    (f"{INGRESS} 0 ports 0 port", "raft"),
    (f"{CLIENT_CONTAINER} env 1 value", "balsa:6000"),
    (f"{CLIENT_CONTAINER} volumeMounts", []),
    (MODULE, None),
    (MODULE, "A" * 262_144),
    ("ConfigMap balsa binaryData other.wasm", "AA=="),
    (TOML, ("replicas = 3", "replicas = 5")),
    (TOML, ("0.0.0.0:6001", "0.0.0.0:6002")),
    (TOML, ('"/var/lib/balsa/data"', '"/data"')),
    (TOML, ('"kvstore.wasm"', '"other.wasm"')),
    (f"{RESTORE} volumes 0 persistentVolumeClaim claimName", "data-balsa-1"),
    (f"{RESTORE} volumes 1 configMap name", "other"),
    (f"{RESTORE} containers 0 args 3", "balsa-1"),
    (f"{RESTORE} containers 0 securityContext readOnlyRootFilesystem", None),
    (f"{RESTORE} containers 0 resources limits memory", "64Mi"),
    (f"{RESTORE} containers 0 env 2 value", "balsa-0:6001"),
    (f"{RESTORE} containers 0 stdinOnce", None),
    (f"{RESTORE} securityContext fsGroup", 0),
    (f"{RESTORE} automountServiceAccountToken", True),
    (f"{RESTORE} restartPolicy", "Always"),
    ("Pod balsa-restore metadata labels", SERVER),
    (f"{CLAIM} spec resources requests storage", "1Gi"),
    (f"{CLAIM} metadata labels", CLIENT),
]
BACKUP = "CronJob balsa-backup spec jobTemplate spec template"
BACKUP_MISTAKES = [
    (f"{BACKUP} metadata labels", CLIENT),
    (f"{BACKUP} spec serviceAccountName", "balsa"),
    (f"{BACKUP} spec volumes 2 projected sources 0 secret items", None),
    (f"{BACKUP} spec containers 0 image", "balsa-client:0"),
    (f"{BACKUP} spec containers 0 command 2", "/tmp"),
    (f"{BACKUP} spec containers 0 command 1", "/scripts/other.sh"),
    ("NetworkPolicy balsa-backup spec ingress 0 from 0 podSelector", {}),
    (f"{RESTORE} containers 0 args 1", "/other/latest"),
    (f"{RESTORE} volumes 5 persistentVolumeClaim claimName", "other"),
]
CERTIFICATE = "Certificate balsa spec"
CLIENT_VOLUMES = "Deployment balsa-client spec template spec volumes"
TLS_MISTAKES = [
    (f"{POD} volumes 1 secret secretName", "other"),
    (f"{POD} volumes 1 secret optional", None),
    (f"{CONTAINER} volumeMounts 2 mountPath", "/etc/other"),
    (f"{CLIENT_VOLUMES} 1 projected sources 0 secret name", "other"),
    (f"{CLIENT_VOLUMES} 1 projected sources 0 secret items", None),
    (f"{CLIENT_VOLUMES} 1 projected sources 1 serviceAccountToken audience", None),
    (f"{CLIENT_CONTAINER} env 2 value", "/etc/other"),
    (f"{CONTAINER} env 5 value", "other"),
    (f"{CONTAINER} volumeMounts 5 mountPath", "/etc/other"),
    ("Role balsa rules 1 resourceNames", None),
    ("RoleBinding balsa subjects 0 name", "other"),
    (f"{CERTIFICATE} secretName", "other"),
    (f"{CERTIFICATE} uris", ["spiffe://other/node"]),
    (f"{CERTIFICATE} dnsNames", ["balsa"]),
    (f"{CERTIFICATE} usages", ["server auth"]),
    (f"{CERTIFICATE} issuerRef name", "other"),
    ("Certificate balsa-ca spec secretName", "other"),
]


def change(objects, path, value):
    kind, name, *keys, last = [int(key) if key.isdigit() else key for key in path.split()]
    [place] = [each for each in objects if (each["kind"], each["metadata"]["name"]) == (kind, name)]
    for key in keys:
        place = place[key]
    if value is None:
        del place[last]
    elif isinstance(value, tuple):
        assert value[0] in place[last]
        place[last] = place[last].replace(*value)
    else:
        place[last] = value


@pytest.mark.parametrize("mistake", MISTAKES, ids=lambda mistake: mistake[0])
def test_a_mistake_is_found(mistake):
    objects = complete("restore")
    change(objects, *mistake)
    assert problems(objects) != []


@pytest.mark.parametrize("mistake", BACKUP_MISTAKES, ids=lambda mistake: mistake[0])
def test_a_mistake_in_backups_is_found(mistake):
    objects = complete("overlays/restore")
    change(objects, *mistake)
    assert problems(objects) != []


@pytest.mark.parametrize("mistake", TLS_MISTAKES, ids=lambda mistake: mistake[0])
def test_a_mistake_in_certificates_is_found(mistake):
    objects = complete("overlays/cert-manager")
    change(objects, *mistake)
    assert problems(objects) != []


@pytest.mark.parametrize("index", range(len(complete("restore"))))
def test_a_missing_object_is_found(index):
    objects = complete("restore")
    removed = objects.pop(index)
    assert problems(objects) != [], removed["kind"]
