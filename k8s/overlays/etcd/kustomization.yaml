# etcd's API at balsa:6000, instead of the key/value store:
# kubectl apply --server-side --force-conflicts -k k8s/overlays/etcd
#
# For programs in this cluster. The cluster's own etcd cannot be a StatefulSet
# (docs/operating/etcd.md). A new cluster is closed, so etcd's clients need a credential and an
# access rule, as that page describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../base

patches:
  # For large answers.
  - target:
      kind: StatefulSet
    patch: |-
      - op: replace
        path: /spec/template/spec/containers/0/resources/requests/memory
        value: 2Gi
      - op: replace
        path: /spec/template/spec/containers/0/resources/limits/memory
        value: 2Gi

configMapGenerator:
  - name: balsa
    behavior: replace
    files:
      - balsa.toml

generatorOptions:
  disableNameSuffixHash: true
