# One server per machine, more memory, a storage class, and no plaintext at the client port.
# docs/operating/kubernetes.md ("Production checklist") lists what else to consider.
#
# The servers create their certificates. To use overlays/cert-manager instead, apply it first.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../../base
  - storageclass.yaml

patches:
  - path: statefulset.yaml
  # A merge patch would replace the whole list.
  - target:
      kind: StatefulSet
      name: balsa
    patch: |-
      - op: add
        path: /spec/volumeClaimTemplates/0/spec/storageClassName
        value: balsa
      - op: replace
        path: /spec/volumeClaimTemplates/0/spec/resources/requests/storage
        value: 64Gi
  # Gateways must use TLS too.
  - target:
      kind: Service
      name: balsa
    patch: |-
      - op: replace
        path: /spec/ports/0/appProtocol
        value: https
      - op: replace
        path: /spec/ports/1/appProtocol
        value: https

# To set the registry:
#   kustomize edit set image balsa=REGISTRY/balsa:TAG balsa-client=REGISTRY/balsa-client:TAG
