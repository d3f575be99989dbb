# Servers that keep an archive in a bucket. Fill in settings.env first, as
# docs/operating/kubernetes.md#archives-on-kubernetes describes.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  # Or ../production, or an overlay of your own.
  - ../../base

# With a hash in its name, so that a changed setting restarts the servers.
configMapGenerator:
  - name: balsa-archive
    envs: [settings.env]

labels:
  - pairs:
      app.kubernetes.io/part-of: balsa

patches:
  - target:
      kind: StatefulSet
      name: balsa
    patch: |-
      - op: add
        path: /spec/template/spec/containers/0/envFrom
        value:
          - configMapRef: {name: balsa-archive}
          # The bucket's credentials. Workload identity needs none.
          - secretRef: {name: balsa-archive, optional: true}
