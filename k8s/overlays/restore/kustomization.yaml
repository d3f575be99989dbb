# Restores the newest backup of k8s/overlays/nightly-backup:
# kubectl apply --server-side --force-conflicts -k k8s/overlays/restore
#
# For an older one, replace `latest` with its name, which is in the log of its job.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../restore

patches:
  - target:
      kind: Pod
    patch: |-
      - op: replace
        path: /spec/containers/0/args/1
        value: /backups/latest
      - op: remove
        path: /spec/containers/0/stdin
      - op: remove
        path: /spec/containers/0/stdinOnce
      - op: add
        path: /spec/containers/0/volumeMounts/-
        value:
          name: backups
          mountPath: /backups
          readOnly: true
      - op: add
        path: /spec/volumes/-
        value:
          name: backups
          persistentVolumeClaim:
            claimName: balsa-backups
