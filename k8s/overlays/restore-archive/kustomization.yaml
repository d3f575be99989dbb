# All of overlays/archive, but with stopped servers, and a Job that restores the volume of balsa-0
# from the bucket. docs/operating/kubernetes.md#archives-on-kubernetes has the steps.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../archive
  # For its volume and NetworkPolicy.
  - ../../restore
  - job.yaml

# The Job needs the volume of balsa-0 for itself.
replicas:
  - {name: balsa, count: 0}
  - {name: balsa-client, count: 0}

patches:
  - patch: |-
      $patch: delete
      apiVersion: v1
      kind: Pod
      metadata: {name: balsa-restore}

# The Job and the volume follow the servers, whichever overlay has changed those.
replacements:
  - source: {kind: StatefulSet, name: balsa, fieldPath: spec.volumeClaimTemplates.0.spec}
    targets:
      - select: {kind: PersistentVolumeClaim, name: data-balsa-0}
        fieldPaths: [spec]
  - source: {kind: StatefulSet, name: balsa, fieldPath: spec.template.spec.serviceAccountName}
    targets:
      - select: {kind: Job, name: balsa-restore}
        fieldPaths: [spec.template.spec.serviceAccountName]
  - source:
      kind: StatefulSet
      name: balsa
      fieldPath: spec.template.spec.containers.0.image
    targets:
      - select: {kind: Job, name: balsa-restore}
        fieldPaths: [spec.template.spec.containers.0.image]
  - source:
      kind: StatefulSet
      name: balsa
      fieldPath: spec.template.spec.containers.0.env
    targets:
      - select: {kind: Job, name: balsa-restore}
        fieldPaths: [spec.template.spec.containers.0.env]
  - source:
      kind: StatefulSet
      name: balsa
      fieldPath: spec.template.spec.containers.0.envFrom
    targets:
      - select: {kind: Job, name: balsa-restore}
        fieldPaths: [spec.template.spec.containers.0.envFrom]
  - source:
      kind: StatefulSet
      name: balsa
      fieldPath: spec.template.spec.containers.0.resources.limits.memory
    targets:
      - select: {kind: Job, name: balsa-restore}
        fieldPaths: [spec.template.spec.containers.0.resources.limits.memory]
