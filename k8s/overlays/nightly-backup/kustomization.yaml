# A backup each night, by a job that never gets the servers' private key. Apply it beside the base
# or another overlay, in the same namespace:
# kubectl apply --server-side --force-conflicts -k k8s/overlays/nightly-backup
#
# Deleting all of these objects would delete the backups. This command keeps the backups:
# kubectl delete -k k8s/overlays/nightly-backup --selector '!balsa/data'
#
# The job needs this access rule in balsa.toml (docs/operating/backups.md#every-night):
#
#   [[allow]]
#   who = ["serviceaccount:balsa-backup"]
#   operate = ["backup"]
#
# If the Secret `balsa-tls` exists, the job uses TLS, so neither `clients` nor `peers` may be "off".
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
  - serviceaccount.yaml
  - cronjob.yaml
  - networkpolicy.yaml
  - persistentvolumeclaim.yaml

configMapGenerator:
  - name: balsa-backup
    files: [backup.sh]

generatorOptions:
  # Each run reads the current script.
  disableNameSuffixHash: true

labels:
  - pairs:
      app.kubernetes.io/part-of: balsa

images:
  - name: balsa-client
    newTag: 0.7.0
