# The volume of balsa-0, which the StatefulSet will use. The name, the spec and the first two
# labels are those that the StatefulSet would give the claim.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-balsa-0
  labels:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: server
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
      storage: 8Gi
