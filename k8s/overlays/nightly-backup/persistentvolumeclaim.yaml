# For seven backups, each as large as the state, and one that is being written. After a restore, the
# seven of the old cluster stay too, until you delete them.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: balsa-backups
  labels:
    app.kubernetes.io/name: balsa
    # Not `server`, so that deleting the servers' volumes does not include this one.
    app.kubernetes.io/component: backup
    # With --selector '!balsa/data', `kubectl delete -k` keeps this claim.
    balsa/data: "true"
  annotations:
    # Argo CD and Flux delete what leaves the manifests, unless it has these annotations.
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 32Gi
