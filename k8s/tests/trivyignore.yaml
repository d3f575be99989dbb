# Findings of trivy that we accept.
misconfigurations:
  - id: KSV-0011
    paths: ["*.yaml"]
    statement: >-
      The servers have no CPU limit, because a throttled leader misses heartbeats. test_lint.py
      checks that all other containers have one.
  - id: KSV-0110
    paths: ["*.yaml"]
    statement: The manifests are for any namespace; trivy assumes the namespace default.
  - id: KSV-0125
    paths: ["overlays-kind.yaml"]
    statement: The registry for kind is on this machine; trivy trusts only those of large clouds.
  - id: KSV-0048
    paths: ["*.yaml"]
    statement: >-
      The servers delete their own outdated pods. references.py checks that the Role names them.
  - id: KSV-0036
    paths: ["*.yaml"]
    statement: >-
      The servers read their volume claims and create their certificates. test_volume_identity.py
      checks that the client and the backup job have no token for Kubernetes' API.
  - id: KSV-0113
    paths: ["*.yaml"]
    statement: >-
      The servers create their two Secrets. references.py checks that they may read no other, and
      change none.
