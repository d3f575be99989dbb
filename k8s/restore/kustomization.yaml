# Restores a backup to the volume of balsa-0, for a new cluster:
# kubectl apply --server-side --force-conflicts -k k8s/restore
# docs/operating/recovery.md ("Restoring a backup") describes the other steps.
#
# Deleting all of these objects would delete the volume of balsa-0. This command keeps the volume:
# kubectl delete -k k8s/restore --selector '!balsa/data'
#
# The claim and the image must be those of the StatefulSet. This is for k8s/base; for
# k8s/overlays/production use:
#
#   resources: [../restore]
#   patches:
#     - target: {kind: PersistentVolumeClaim}
#       patch: |-
#         - {op: add, path: /spec/storageClassName, value: balsa}
#         - {op: replace, path: /spec/resources/requests/storage, value: 64Gi}
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - networkpolicy.yaml
  - persistentvolumeclaim.yaml
  - pod.yaml

labels:
  - pairs:
      app.kubernetes.io/part-of: balsa

images:
  - name: balsa
    newTag: 0.7.0
