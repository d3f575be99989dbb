# overlays/rollout for Argo CD, which begins no sync while the hook of the last one runs.
# Add it to an overlay of your own:
#
#   resources: [../production, ../argocd]
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - ../rollout

patches:
  - patch: |-
      apiVersion: batch/v1
      kind: Job
      metadata:
        name: balsa-rollout
        annotations:
          # PostSync would wait for a server with a bad image, which only this Job restarts.
          argocd.argoproj.io/hook: Sync
          argocd.argoproj.io/hook-delete-policy: BeforeHookCreation
      spec:
        # It fails the sync, so that the next commit can be applied, and stays to show why.
        backoffLimit: 0
        ttlSecondsAfterFinished: null
        template:
          spec:
            restartPolicy: Never
