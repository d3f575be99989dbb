# For the manifests, the workflows and docker/compose.yaml, in `make test-manifests`.
extends: default
# Not YAML until Helm has rendered them.
ignore: [k8s/helm/balsa/templates]
rules:
  # Files with one document need no marker.
  document-start: disable
  # Alerts have long queries and descriptions.
  line-length: {max: 140}
  # {like: this}
  braces: {max-spaces-inside: 1}
  # Workflows have the key `on`.
  truthy: {check-keys: false}
