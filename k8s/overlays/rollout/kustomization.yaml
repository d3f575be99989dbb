# A Job that runs k8s/kind/rollout.sh after each apply, so that a new image reaches the servers.
# Add it to an overlay of your own:
#
#   resources: [../production, ../rollout]
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../kind
  - rbac.yaml
  - job.yaml

labels:
  - pairs:
      app.kubernetes.io/part-of: balsa
