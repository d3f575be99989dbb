"""Checks what no schema does: that the objects of an overlay fit together, and fit balsa.toml."""

import re
import tomllib
from pathlib import Path

DOCKERFILE = Path(__file__).parents[2] / "docker/Dockerfile"
SERVER = {"app.kubernetes.io/name": "balsa", "app.kubernetes.io/component": "server"}
CLIENT = {"app.kubernetes.io/name": "balsa", "app.kubernetes.io/component": "client"}
BACKUP = {"app.kubernetes.io/name": "balsa", "app.kubernetes.io/component": "backup"}
RESTORE = {"app.kubernetes.io/name": "balsa", "app.kubernetes.io/component": "restore"}
# The key in balsa.toml for each port of a server.
ADDRESSES = {"client": "client_addr", "peer": "peer_addr", "http": "http_addr"}
NODES_MAX = 9
TOKEN_PATH = "/var/run/secrets/kubernetes.io/serviceaccount"
ONLY_FOR_SERVE = {"SERVER_POD_NAME", "BALSA_VOLUME_CLAIM", "BALSA_TLS_SECRET", "BALSA_STATEFUL_SET"}
IN_THE_IMAGE = {"/usr/local/share/balsa/modules/etcd.wasm"}


class Objects:
    """The objects of an overlay by kind and name, and the problems found."""

    def __init__(self, objects):
        self.all = {(each["kind"], each["metadata"]["name"]): each for each in objects}
        self.problems = []
        self.expect(len(self.all) == len(objects), "two objects have the same kind and name")

    def get(self, kind, name):
        self.expect((kind, name) in self.all, f"{kind} {name} is missing")
        return self.all.get((kind, name))

    def of(self, kind):
        return [each for (its_kind, _), each in self.all.items() if its_kind == kind]

    def expect(self, condition, problem):
        if not condition:
            self.problems.append(problem)


def problems(objects):
    o = Objects(objects)
    statefulset, deployment = o.get("StatefulSet", "balsa"), o.get("Deployment", "balsa-client")
    config = o.get("ConfigMap", "balsa")
    if not (statefulset and deployment and config):
        return o.problems
    server, client = statefulset["spec"]["template"], deployment["spec"]["template"]
    toml = tomllib.loads(config["data"]["balsa.toml"])

    check_selectors(o, statefulset, SERVER)
    check_selectors(o, deployment, CLIENT)
    check_pod(o, server, statefulset["spec"]["volumeClaimTemplates"])
    check_pod(o, client)
    check_scheduling(o, server)
    check_services(o, statefulset, server)
    check_network(o, server)
    check_probes(o, server)
    check_ports(o, server, toml)
    check_files(o, server, config, toml)
    check_tls(o, server, client, toml)
    check_role(o, server)
    check_numbers(o, statefulset, toml)
    check_addresses(o, statefulset, server, client)
    backups = [each["spec"]["jobTemplate"]["spec"]["template"] for each in o.of("CronJob")]
    for pod in backups:
        check_backup(o, pod, client, server)
    for pod in o.of("Pod"):
        check_restore(o, pod, statefulset, server)
    for certificate in o.of("Certificate"):
        check_certificate(o, certificate, server, toml)
    used = [name for pod in o.of("Pod") + backups for name in claims_of(pod).values()]
    for claim in o.of("PersistentVolumeClaim"):
        o.expect(claim["metadata"]["name"] in used, "no pod uses a PersistentVolumeClaim")
    return o.problems


def container_of(pod):
    return pod["spec"]["containers"][0]


def environment(pod):
    return {each["name"]: each.get("value", "") for each in container_of(pod)["env"]}


def ports_of(pod):
    return {port["name"]: port["containerPort"] for port in container_of(pod).get("ports", [])}


def has_labels(labels, expected):
    return labels.items() >= expected.items()


def claims_of(pod):
    """The names of a pod's claims, by mount path."""
    claims = {
        volume["name"]: volume["persistentVolumeClaim"]["claimName"]
        for volume in pod["spec"]["volumes"]
        if "persistentVolumeClaim" in volume
    }
    mounts = {each["mountPath"]: each["name"] for each in container_of(pod).get("volumeMounts", [])}
    return {path: claims[name] for path, name in mounts.items() if name in claims}


def check_selectors(o, workload, labels):
    kind, spec = workload["kind"], workload["spec"]
    o.expect(spec["selector"]["matchLabels"] == labels, f"{kind}: the selector is not {labels}")
    pod_labels = spec["template"]["metadata"]["labels"]
    o.expect(has_labels(pod_labels, labels), f"{kind}: the pods lack the selector's labels")


def check_pod(o, pod, claims=()):
    spec = pod["spec"]
    volumes = {each["name"] for each in spec.get("volumes", [])}
    volumes |= {each["metadata"]["name"] for each in claims}
    mounts = [mount for each in spec["containers"] for mount in each.get("volumeMounts", [])]
    mounted = {mount["name"] for mount in mounts}
    o.expect(mounted == volumes, f"{sorted(mounted ^ volumes)} is not both volume and mount")
    o.expect(
        not any("subPath" in mount for mount in mounts), "files with subPath do not follow updates"
    )
    for volume in spec.get("volumes", []):
        if "configMap" in volume:
            o.get("ConfigMap", volume["configMap"]["name"])
    for claim in claims:
        if "storageClassName" in claim["spec"]:
            o.get("StorageClass", claim["spec"]["storageClassName"])

    account = o.get("ServiceAccount", spec["serviceAccountName"])
    for each in [spec, account or {}]:
        o.expect(each.get("automountServiceAccountToken") is False, "a pod gets an API token")
    o.expect(spec["enableServiceLinks"] is False, "a pod gets variables such as BALSA_PORT")


def check_scheduling(o, server):
    budgets = o.of("PodDisruptionBudget")
    o.expect(budgets, "there is no PodDisruptionBudget")
    for budget in budgets:
        selector = budget["spec"]["selector"]["matchLabels"]
        o.expect(selector == SERVER, "PodDisruptionBudget: the selector is not that of the servers")
        o.expect(budget["spec"].get("maxUnavailable") == 1, "two servers may be evicted at once")
    spread = server["spec"].get("topologySpreadConstraints", [])
    o.expect(spread, "the servers are not spread over machines")
    affinity = server["spec"].get("affinity", {}).get("podAntiAffinity", {})
    for each in spread + affinity.get("requiredDuringSchedulingIgnoredDuringExecution", []):
        labels = each["labelSelector"]["matchLabels"]
        o.expect(labels == SERVER, "the servers are spread by other labels")


def check_services(o, statefulset, server):
    ports = ports_of(server)
    for service in o.of("Service"):
        name, spec = service["metadata"]["name"], service["spec"]
        o.expect(spec["selector"] == SERVER, f"Service {name}: the selector is not the servers'")
        for port in spec["ports"]:
            same = ports.get(port["targetPort"]) == port["port"] or port["name"] == "web"
            o.expect(same, f"Service {name}: {port['port']} is not the servers' port")
    headless = o.get("Service", statefulset["spec"]["serviceName"])
    if headless:
        spec = headless["spec"]
        o.expect(spec.get("clusterIP") == "None", "the StatefulSet's Service is not headless")
        o.expect(spec.get("publishNotReadyAddresses"), "servers need each other to become ready")
        targets = {port["targetPort"] for port in spec["ports"]}
        o.expect(targets == set(ADDRESSES), "the headless Service lacks a port")
    clients = o.get("Service", "balsa")
    if clients:
        spec = clients["spec"]
        o.expect(not spec.get("publishNotReadyAddresses"), "clients get servers that are not ready")
        targets = {port["port"]: port["targetPort"] for port in spec["ports"]}
        o.expect(targets == {6000: "client", 6100: "client"}, "the Service balsa has other ports")


def check_network(o, server):
    ports = ports_of(server)
    policy = o.get("NetworkPolicy", "balsa")
    if not policy:
        return
    selector = policy["spec"]["podSelector"]["matchLabels"]
    o.expect(selector == SERVER, "NetworkPolicy: the selector is not that of the servers")
    o.expect("Ingress" in policy["spec"]["policyTypes"], "NetworkPolicy: ingress is not restricted")
    allowed = {name: [] for name in ports}
    for rule in [rule for each in o.of("NetworkPolicy") for rule in each["spec"]["ingress"]]:
        o.expect(rule.get("ports"), "NetworkPolicy: a rule allows all ports")
        o.expect(rule.get("from"), "NetworkPolicy: a rule allows all pods")
        for port in rule.get("ports", []):
            o.expect(port["port"] in ports, f"NetworkPolicy: there is no port {port['port']}")
            allowed.setdefault(port["port"], []).extend(rule.get("from", []))
    o.expect(all(allowed.values()), "NetworkPolicy: a port is closed")
    peers = [SERVER] + [BACKUP for _ in o.of("CronJob")] + [RESTORE for _ in o.of("Pod")]
    expected = [{"podSelector": {"matchLabels": labels}} for labels in peers]
    o.expect(
        sorted(allowed.get("peer", []), key=str) == sorted(expected, key=str),
        "NetworkPolicy: the peer port is not limited to servers, backups and restores",
    )


def check_probes(o, server):
    container = container_of(server)
    paths = {"startupProbe": "/livez", "livenessProbe": "/livez", "readinessProbe": "/readyz"}
    for name, path in paths.items():
        request = container[name].get("httpGet")
        o.expect(request == {"path": path, "port": "http"}, f"{name} does not request {path}")
    startup = container["startupProbe"]
    seconds = startup["periodSeconds"] * startup["failureThreshold"]
    o.expect(seconds >= 300, f"startupProbe: {seconds} s are too few to read a long log")
    o.expect("lifecycle" not in container, "preStop is not needed")
    grace = server["spec"]["terminationGracePeriodSeconds"]
    o.expect(grace == 7 * 86400, f"a server may wait {grace} s for a majority instead of a week")
    for name in ["startupProbe", "livenessProbe"]:
        grace = container[name].get("terminationGracePeriodSeconds")
        o.expect(grace == 60, f"{name}: a server that hangs is not killed after 60 s")


def check_ports(o, server, toml):
    ports = ports_of(server)
    o.expect(set(ports) == set(ADDRESSES), f"the servers have other ports than {list(ADDRESSES)}")
    for name, key in ADDRESSES.items():
        expected = f"0.0.0.0:{ports.get(name)}"
        o.expect(toml["node"].get(key) == expected, f"balsa.toml: {key} is not {expected}")


def check_files(o, server, config, toml):
    container = container_of(server)
    mounts = {mount["name"]: mount["mountPath"] for mount in container["volumeMounts"]}
    o.expect(container["args"] == ["serve"], "the arguments are not those of the image")
    path = re.search(r"^ENV BALSA_CONFIG=(.*)$", DOCKERFILE.read_text(), re.MULTILINE)[1]
    o.expect(path == f"{mounts['config']}/balsa.toml", f"balsa.toml is not mounted at {path}")
    data = toml["node"]["data_dir"]
    o.expect(data.startswith(mounts["data"] + "/"), "balsa.toml: data_dir is not on the volume")

    texts, binaries = config["data"], config.get("binaryData", {})
    named = {module["path"] for module in toml.get("module", [])} - IN_THE_IMAGE
    named |= {issuer["jwks"] for issuer in toml.get("issuer", [])}
    files = {*texts, *binaries} - {"balsa.toml"}
    o.expect(files == named, f"{sorted(files ^ named)} is not in both ConfigMap and balsa.toml")
    # A plain `kubectl apply` copies the ConfigMap to an annotation, which may have 256 KiB.
    # Binary files are counted in base64, as they are there.
    size = sum(map(len, [*texts.values(), *binaries.values()]))
    o.expect(size < 250 * 1024, f"the ConfigMap has {size} bytes, too many for kubectl apply")


def secret_of(server):
    [secret] = [each["secret"] for each in server["spec"]["volumes"] if each["name"] == "tls"]
    return secret


def check_tls(o, server, client, toml):
    mounts = {mount["name"]: mount["mountPath"] for mount in container_of(server)["volumeMounts"]}
    o.expect(toml["tls"]["dir"] == mounts["tls"], "balsa.toml: tls.dir is not the Secret's mount")
    clients, peers = (
        environment(server).get(f"BALSA_TLS__{key.upper()}", toml["tls"].get(key))
        for key in ["clients", "peers"]
    )
    waits = not secret_of(server).get("optional", False)
    name, created = secret_of(server)["secretName"], environment(server).get("BALSA_TLS_SECRET")
    o.expect(created in (None, name), "the servers create a Secret that they do not mount")
    needs = "required" in [clients, peers] and not created
    o.expect(waits == needs, "pods wait only for a Secret that they need and do not create")
    check_credentials(o, client, name)


def check_credentials(o, pod, secret):
    """A client has the servers' CA but not their key, and a token that only Balsa accepts."""
    [identity] = [each for each in pod["spec"]["volumes"] if "projected" in each]
    mounts = {mount["name"]: mount["mountPath"] for mount in container_of(pod)["volumeMounts"]}
    directory = environment(pod).get("BALSA_CREDENTIALS", "")
    o.expect(directory == mounts.get(identity["name"]), "BALSA_CREDENTIALS is not the mount")
    authority, token, *_ = identity["projected"]["sources"]
    expected = {"name": secret, "optional": True, "items": [{"key": "ca.crt", "path": "ca.crt"}]}
    o.expect(authority["secret"] == expected, f"a client does not get just the CA of {secret}")
    expected = {"audience": "balsa", "expirationSeconds": 86400, "path": "token"}
    o.expect(token["serviceAccountToken"] == expected, f"a client's token is not {expected}")


def check_role(o, server):
    """The servers may create their Secrets, and read no others. They may delete only servers."""
    paths = [mount["mountPath"] for mount in container_of(server)["volumeMounts"]]
    o.expect(TOKEN_PATH in paths, "the servers have no token for Kubernetes' API")
    role, binding = o.get("Role", "balsa"), o.get("RoleBinding", "balsa")
    if not (role and binding):
        return
    account = {"kind": "ServiceAccount", "name": server["spec"]["serviceAccountName"]}
    is_bound = binding["roleRef"]["name"] == "balsa" and account in binding["subjects"]
    o.expect(is_bound, "the servers do not have the Role")
    name = environment(server).get("BALSA_TLS_SECRET")
    rules = [rule for rule in role["rules"] if "secrets" in rule["resources"]]
    rights = [(rule["verbs"], rule.get("resourceNames")) for rule in rules]
    expected = [(["get"], [name, f"{name}-ca"]), (["create"], None)] if name else []
    o.expect(rights == expected, f"the rights for Secrets are not {expected}")
    pods = [f"balsa-{ordinal}" for ordinal in range(NODES_MAX)]
    for group, resource, verbs, names in [
        ("apps", "statefulsets", ["get"], ["balsa"]),
        ("", "namespaces", ["get"], None),
        ("", "pods", ["get", "delete"], pods),
    ]:
        rules = [rule for rule in role["rules"] if resource in rule["resources"]]
        rights = [(rule["apiGroups"], rule["verbs"], rule.get("resourceNames")) for rule in rules]
        o.expect(rights == [([group], verbs, names)], f"the rights for {resource} are not {verbs}")


def check_certificate(o, certificate, server, toml):
    """One of k8s/overlays/cert-manager."""
    spec = certificate["spec"]
    o.get("Issuer", spec["issuerRef"]["name"])
    if spec.get("isCA"):
        issuers = [each["spec"].get("ca", {}).get("secretName") for each in o.of("Issuer")]
        o.expect(spec["secretName"] in issuers, "no Issuer uses the CA")
        return
    o.expect(spec["secretName"] == secret_of(server)["secretName"], "no server has the certificate")
    cluster = toml["cluster"].get("name", "balsa")
    uris = [f"spiffe://{cluster}/node"]
    o.expect(spec["uris"] == uris, f"the certificate's URI is not {uris[0]}")
    domain = "default.svc.cluster.local"
    for name in [f"balsa.{domain}", f"*.balsa-headless.{domain}"]:
        o.expect(name in spec["dnsNames"], f"the certificate lacks {name}")
    usages = {"server auth", "client auth"}
    o.expect(usages <= set(spec["usages"]), "the certificate is not for both ends of a connection")


def check_numbers(o, statefulset, toml):
    spec, replicas = statefulset["spec"], toml["cluster"]["replicas"]
    o.expect(spec["replicas"] == replicas, f"balsa.toml: replicas is not {spec['replicas']}")
    o.expect(spec["podManagementPolicy"] == "Parallel", "the first server would wait for others")
    rolling = spec["updateStrategy"].get("rollingUpdate", {})
    o.expect(rolling.get("partition") == 0, "a new template does not reach all servers")
    name = environment(spec["template"]).get("BALSA_STATEFUL_SET")
    o.expect(name == statefulset["metadata"]["name"], "servers stop although a majority needs them")
    o.expect("maxUnavailable" not in rolling, "Kubernetes restarts several servers at once")
    resources = container_of(spec["template"])["resources"]
    request, limit = (resources[key]["memory"] for key in ["requests", "limits"])
    o.expect(request == limit, "the servers' memory request is not their limit")
    o.expect("cpu" not in resources["limits"], "the servers have a CPU limit")


def check_addresses(o, statefulset, server, client):
    ports, domain = ports_of(server), "$(POD_NAMESPACE).svc.cluster.local."
    service = statefulset["spec"]["serviceName"]
    for name in ["client", "peer"]:
        key = f"BALSA_NODE__ADVERTISE_{name.upper()}_ADDR"
        expected = f"{{name}}.{service}.{domain}:{ports.get(name)}"
        o.expect(environment(server).get(key) == expected, f"{key} is not {expected}")
    expected = f"balsa.{domain}:{ports.get('client')}"
    endpoints = environment(client).get("BALSA_ENDPOINTS")
    o.expect(endpoints == expected, f"BALSA_ENDPOINTS is not {expected}")
    for pod in [server, client]:
        variables = " ".join(f"{name}={value}" for name, value in environment(pod).items())
        before, _, after = variables.partition("POD_NAMESPACE=")
        o.expect(after and "$(" not in before, "POD_NAMESPACE is not defined before its use")


def check_backup(o, pod, client, server):
    """The CronJob in k8s/overlays/nightly-backup, which connects as the client does."""
    check_pod(o, pod)
    check_credentials(o, pod, secret_of(server)["secretName"])
    o.expect(pod["spec"]["serviceAccountName"] == "balsa-backup", "CronJob: it shares its account")
    o.expect(has_labels(pod["metadata"]["labels"], BACKUP), "CronJob: the NetworkPolicy rejects it")
    container = container_of(pod)
    for key in ["image", "env", "securityContext"]:
        o.expect(container[key] == container_of(client)[key], f"CronJob: {key} is not the client's")
    _, script, directory, _ = container["command"]
    o.get("PersistentVolumeClaim", claims_of(pod).get(directory))
    config = o.get("ConfigMap", "balsa-backup") or {"data": {}}
    mounts = [mount["mountPath"] for mount in container["volumeMounts"]]
    scripts = [f"{mount}/{name}" for mount in mounts for name in config["data"]]
    o.expect(script in scripts, f"CronJob: {script} is missing")


def check_restore(o, pod, statefulset, server):
    """The pod in k8s/restore, which prepares the volume of the first server."""
    check_pod(o, pod)
    spec, container = pod["spec"], container_of(pod)
    o.expect(not has_labels(pod["metadata"]["labels"], SERVER), "Pod: Services select it")
    o.expect(spec.get("restartPolicy") == "Never", "Pod: it would restart without a backup")
    user = server["spec"]["securityContext"]
    o.expect(spec["securityContext"] == user, "Pod: the user is not that of the servers")
    # Only a running server calls Kubernetes' API.
    expected = dict(container_of(server))
    expected["env"] = [it for it in expected["env"] if it["name"] not in ONLY_FOR_SERVE]
    expected["volumeMounts"] = [
        it for it in expected["volumeMounts"] if it["mountPath"] != TOKEN_PATH
    ]
    for key in ["image", "env", "securityContext"]:
        o.expect(container[key] == expected[key], f"Pod: {key} is not that of the servers")
    mounts = [mount for mount in container["volumeMounts"] if mount["name"] != "backups"]
    o.expect(mounts == expected["volumeMounts"], "Pod: the mounts are not those of the servers")
    memory = expected["resources"]["limits"]["memory"]
    o.expect(container["resources"]["limits"]["memory"] == memory, f"Pod: memory is not {memory}")

    claims = claims_of(pod)
    file = f"{list(claims)[1]}/latest" if len(claims) > 1 else "/dev/stdin"
    stdin = [container.get("stdin", False), container.get("stdinOnce", False)]
    o.expect(stdin == [file == "/dev/stdin"] * 2, "Pod: standard input is not as the source needs")
    name = f"{statefulset['metadata']['name']}-0"
    arguments = ["restore", file, "--name", name]
    o.expect(container["args"] == arguments, f"Pod: the arguments are not {arguments}")

    template = statefulset["spec"]["volumeClaimTemplates"][0]
    volume = f"{template['metadata']['name']}-{name}"
    data = expected["volumeMounts"][0]["mountPath"]
    o.expect(claims.get(data) == volume, f"Pod: the volume is not {volume}")
    for claim in claims.values():
        o.get("PersistentVolumeClaim", claim)
    claim = o.get("PersistentVolumeClaim", volume)
    if claim:
        labels = claim["metadata"]["labels"]
        o.expect(has_labels(labels, SERVER), "PersistentVolumeClaim: deleteS.sh does not find it")
        o.expect(claim["spec"] == template["spec"], f"{volume} is not as the StatefulSet needs it")
