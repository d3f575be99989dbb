# Three servers and a client, in the current namespace: kubectl apply -k k8s/base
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

# `kubectl apply` takes 180 KiB for each ConfigMap, so more modules go into balsa-modules-1 to
# balsa-modules-8. `k8s/kind/swap-module.sh --save k8s/base FILE` adds one like this:
#
#   - name: balsa-modules-1
#     files: [modules.d/basket.wasm.zst]
configMapGenerator:
  - name: balsa
    files:
      - balsa.toml
      # The same module as in the binary, as an example to replace.
      - kvstore.wasm

generatorOptions:
  # With a hash in the name, each change would restart all pods. Nodes watch the files instead.
  disableNameSuffixHash: true

images:
  # Overlays set newName and newTag.
  - name: balsa
    newTag: 0.6.0
  - name: balsa-client
    newTag: 0.6.0
