# If you may not create Roles, the other objects still apply. The servers of a new cluster then
# wait for their certificates: balsa cert secret --namespace NAME | kubectl apply -f -
# Without the Role, you must also delete an unready pod yourself if it needs a new template, and
# lower `replicas` in balsa.toml before you lower it in the StatefulSet.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: balsa
rules:
  # A server reads its claim to notice a restored volume (docs/operating/recovery.md).
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
    resourceNames:
      - data-balsa-0
      - data-balsa-1
      - data-balsa-2
      - data-balsa-3
      - data-balsa-4
      - data-balsa-5
      - data-balsa-6
      - data-balsa-7
      - data-balsa-8
  # A server that needs certificates and has none creates these two Secrets.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
    resourceNames: [balsa-tls, balsa-tls-ca]
  # Kubernetes cannot limit this verb to a name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  # A server reads the number of pods, and which template is the newest.
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
    resourceNames: [balsa]
  # Kubernetes deletes a namespace's pods before their StatefulSet. So a server asks whether its own
  # namespace is being deleted, and then waits for no other server.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # A rolling update waits for a pod that is not ready, even if the new template is that pod's fix.
  # So a server deletes such a pod, which then returns with the new template.
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, delete]
    resourceNames: [balsa-0, balsa-1, balsa-2, balsa-3, balsa-4, balsa-5, balsa-6, balsa-7, balsa-8]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: balsa
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: balsa
subjects:
  # The client has this account too, but no token for Kubernetes' API.
  - kind: ServiceAccount
    name: balsa
  # The servers' account with overlays/archive/account.
  - kind: ServiceAccount
    name: balsa-server
