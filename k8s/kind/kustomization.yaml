# rollout.sh for the Job of k8s/overlays/rollout: kustomize reads no file outside a directory.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

configMapGenerator:
  - name: balsa-rollout
    files: [lib.sh, rollout.sh]

generatorOptions:
  # The template of a Job cannot change.
  disableNameSuffixHash: true
