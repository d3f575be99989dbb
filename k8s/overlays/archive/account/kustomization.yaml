# Gives the servers a ServiceAccount of their own, so that the client does not share their access to
# a bucket. The client keeps the account `balsa`. The base's RoleBinding names both accounts.
#
# It is optional, because servers whose cloud role is bound to `balsa` would lose their bucket.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component

resources:
  - serviceaccount.yaml

patches:
  - target:
      kind: StatefulSet
      name: balsa
    patch: |-
      - op: replace
        path: /spec/template/spec/serviceAccountName
        value: balsa-server
