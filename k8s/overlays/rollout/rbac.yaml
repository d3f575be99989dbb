apiVersion: v1
kind: ServiceAccount
metadata:
  name: balsa-rollout
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: balsa-rollout
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, patch]
    resourceNames: [balsa]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, delete]
    resourceNames: [balsa-0, balsa-1, balsa-2, balsa-3, balsa-4, balsa-5, balsa-6, balsa-7, balsa-8]
  # For `balsa status`.
  - apiGroups: [""]
    resources: [pods/exec]
    verbs: [get, create]
    resourceNames: [balsa-0, balsa-1, balsa-2, balsa-3, balsa-4, balsa-5, balsa-6, balsa-7, balsa-8]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: balsa-rollout
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: balsa-rollout
subjects:
  - kind: ServiceAccount
    name: balsa-rollout
