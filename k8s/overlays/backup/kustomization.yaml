# The objects of ../nightly-backup, which new installations should apply instead.
#
# Applied directly, the job gets the servers' key until the Secret `balsa-backup-tls` exists,
# so that installations without that Secret keep their backups (docs/operating/backups.md).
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
    newTag: 0.6.0
