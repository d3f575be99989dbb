# With these defaults, a release named `balsa` equals k8s/base.
# The manifests call nodes "servers". docs/operating/kubernetes.md has examples.

# --- Files: nodes reload these without a restart --------------------------------------------------

# TOML, which is merged over k8s/base/balsa.toml: --set-file config=balsa.toml
config: ""

# Modules by name, each a .wasm or .wasm.zst in base64: --set-file modules.counter=counter.b64
# An empty value removes a module. Modules, `config` and `files` can have 280 KiB in total.
modules: {}

# Serve the key/value module, too. `modules.kvstore-wasm` replaces its code.
kvstore:
  enabled: true

# Text files that `config` names, such as jwks.json, by name.
files: {}

# --- Nodes ----------------------------------------------------------------------------------------

# Number of nodes, 1 to 9; use an odd one. Change it to add or remove nodes.
replicas: 3
# Number of Raft members; 0 means `replicas`. Without a Role (see volumeIdentity), the nodes cannot
# see that pods are being removed, so lower this before you lower `replicas`.
members: 0

# When the image or another setting of the pods changes, the nodes restart one at a time.
image:
  repository: balsa
  # Default: the chart's appVersion. It can end with @sha256:DIGEST.
  tag: ""
  # Also for the client.
  pullPolicy: ""

# Keep both values for memory equal. With a CPU limit, a throttled leader misses heartbeats.
resources:
  requests: {cpu: 250m, memory: 512Mi, ephemeral-storage: 64Mi}
  limits: {memory: 512Mi, ephemeral-storage: 1Gi}

# The volume of each node. A later change needs docs/operating/kubernetes.md#enlarge-the-volumes.
storage:
  size: 8Gi
  # Default: the cluster's default class.
  className: ""

# Each node reads its own PersistentVolumeClaim, and so notices a volume that was restored from a
# snapshot (docs/operating/recovery.md#volume-snapshots).
#
# This and `tls.provision` need a Role. If you may not create Roles, set both to false, and create
# the Secret yourself (docs/operating/kubernetes.md). Without a Role, the nodes also cannot delete an
# unready pod that needs new settings, so you must delete that pod yourself.
volumeIdentity:
  enabled: true

tls:
  # Your own Secret with tls.crt, tls.key and ca.crt, which the nodes never create. Default:
  # NAME-tls. `[tls]` in `config` has the modes.
  secretName: ""
  # A node that needs certificates and has none creates the Secrets NAME-tls and NAME-tls-ca. With
  # false, the nodes of a new cluster wait until you create NAME-tls.
  provision: true

targets:
  # A Secret with the files that a `[[target]]` in `config` names, in /etc/balsa-targets. It can be
  # created later. Default: NAME-targets.
  secretName: ""

affinity: {}
priorityClassName: ""
podLabels: {}
podAnnotations: {}
extraEnv: []
extraVolumes: []
extraVolumeMounts: []
# Only for sidecars: the nodes' container always has a token for Kubernetes' API.
automountServiceAccountToken: false

# --- Archive: docs/operating/kubernetes.md -----------------------------------------------

archive:
  # Such as s3://bucket/balsa. This and encryptTo override `[archive]` in `config`.
  url: ""
  # Public keys of age. Without any, the archive is not encrypted.
  encryptTo: []
  # A Secret with variables such as AWS_ACCESS_KEY_ID, used if it exists. Default: NAME-archive.
  secretName: ""

restore:
  # Stops all nodes, and runs a Job that restores the archive into the first node's empty volume.
  enabled: false
  # A time or a log index, as a string. Default: the end of the archive.
  until: ""
  # Default: archive.url.
  url: ""
  # A Secret with the private key, archive.key. Default: NAME-restore, if the nodes encrypt.
  secretName: ""

# --- Network --------------------------------------------------------------------------------------

# NAME, with which the names of all objects begin. Default: RELEASE-balsa, or RELEASE if that
# contains "balsa". Another name is another cluster, with new volumes.
fullnameOverride: ""
clusterDomain: cluster.local
# Listen on IPv6 as well as IPv4. Required if IPv6 is the cluster's only or first family.
ipv6: false

# The Service for clients.
service:
  type: ClusterIP
  annotations: {}

# The policy restricts only incoming connections, so nodes can reach their targets.
networkPolicy:
  enabled: true
  # Sources that may reach the ports for clients and metrics, besides the pods of this namespace.
  from: []

# --- The client -----------------------------------------------------------------------------------

# A pod that checks the cluster when it starts, and then waits for `kubectl exec`.
client:
  enabled: true
  image:
    repository: balsa-client
    # Default: image.tag, without its digest.
    tag: ""
  resources:
    requests: {cpu: 10m, memory: 128Mi, ephemeral-storage: 16Mi}
    limits: {cpu: "1", memory: 128Mi, ephemeral-storage: 384Mi}
  extraEnv: []

# --- Nodes and client -----------------------------------------------------------------------------

# For all objects and pods.
commonLabels: {}
serviceAccount:
  # For the account NAME.
  annotations: {}
  # Nodes and the Job that restores use the account NAME-server instead, so that the client does
  # not share their access to a bucket.
  server:
    enabled: false
    annotations: {}
imagePullSecrets: []
nodeSelector: {}
tolerations: []
# Leave out runAsUser, runAsGroup and fsGroup, which OpenShift assigns.
openshift: false
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}
