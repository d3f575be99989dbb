# Three servers and a client, in the current namespace:
# kubectl apply --server-side --force-conflicts -k k8s/base
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - serviceaccount.yaml
  - rbac.yaml
  - services.yaml
  - statefulset.yaml
  - poddisruptionbudget.yaml
  - networkpolicy.yaml
  - client.yaml

labels:
  # For `kubectl get all -l app.kubernetes.io/part-of=balsa`. Not added to selectors, because a
  # StatefulSet's selector cannot change.
  - pairs:
      app.kubernetes.io/part-of: balsa

# A ConfigMap holds 1 MiB, or 180 KiB if you apply it without --server-side. So more modules go into
# the ConfigMaps balsa-modules-1 to balsa-modules-8. `balsa module save FILE k8s/base` adds one.
configMapGenerator:
  - name: balsa
    files:
      - balsa.toml
      # The same module as in the binary, as an example to replace.
      - kvstore.wasm

generatorOptions:
  # With a hash in the name, each change would restart all pods. Nodes watch the files instead.
  disableNameSuffixHash: true
  annotations:
    # Otherwise Argo CD cannot apply a ConfigMap with more than 180 KiB of modules.
    argocd.argoproj.io/sync-options: ServerSideApply=true

images:
  # Overlays set newName and newTag.
  - name: balsa
    newTag: 0.7.0
  - name: balsa-client
    newTag: 0.7.0
