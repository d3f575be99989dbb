# A backup each night; the last seven are kept. Apply it beside the base or another overlay, in the
# same namespace: kubectl apply -k k8s/overlays/backup
#
# If the Secret `balsa-tls` exists, backups use TLS, so neither `clients` nor `peers` may be "off".
# Give them a certificate of their own, in `balsa-backup-tls` (docs/operating/backups.md).
#
# The backups should not be on the servers' machines. An overlay can choose another StorageClass:
#
#   resources: [../backup]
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
    newTag: 0.2.0
