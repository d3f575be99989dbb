# A backup each night, by a job that never gets the servers' private key. Apply it beside the base
# or another overlay, in the same namespace: kubectl apply -k k8s/overlays/nightly-backup
#
# If the Secret `balsa-tls` exists, the job needs a certificate of its own, in `balsa-backup-tls`
# (docs/operating/backups.md). It uses TLS then, so neither `clients` nor `peers` may be "off".
#
# The backups should not be on the servers' machines. An overlay can choose another StorageClass:
#
#   resources: [../nightly-backup]
#   patches:
#     - target: {kind: PersistentVolumeClaim}
#       patch: |-
#         - {op: add, path: /spec/storageClassName, value: elsewhere}
#         - {op: replace, path: /spec/resources/requests/storage, value: 200Gi}
#   images:
#     - {name: balsa-client, newName: REGISTRY/balsa-client}
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../backup

patches:
  # Of `balsa-tls`, only the CA.
  - target: {kind: CronJob}
    patch: |-
      - op: add
        path: /spec/jobTemplate/spec/template/spec/volumes/2/projected/sources/0/secret/items
        value: [{key: ca.crt, path: ca.crt}]
