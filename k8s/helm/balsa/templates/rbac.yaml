{{- /* k8s/base/rbac.yaml explains these settings. */}}
{{- if include "balsa.hasRole" . }}
{{- $name := include "balsa.name" . }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
rules:
  {{- if include "balsa.hasVolumeIdentity" . }}
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
    resourceNames:
      {{- range until 9 }}
      - data-{{ $name }}-{{ . }}
      {{- end }}
  {{- end }}
  {{- if include "balsa.provisions" . }}
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get]
    resourceNames: [{{ $name }}-tls, {{ $name }}-tls-ca]
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
  {{- end }}
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
    resourceNames: [{{ $name }}]
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, delete]
    resourceNames:
      {{- range until 9 }}
      - {{ $name }}-{{ . }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
{{- /* Both, because pods keep their account until they are replaced. */}}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
  - kind: ServiceAccount
    name: {{ $name }}-server
{{- end }}
