{{- /* k8s/base/services.yaml explains these settings. */}}
{{- $name := include "balsa.name" . }}
{{- $tls := (include "balsa.toml" . | fromToml).tls }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-headless
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
    app.kubernetes.io/name: {{ $name }}
    app.kubernetes.io/component: server
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: {{ $name }}
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 6000
      targetPort: client
    - name: peer
      port: 6001
      targetPort: peer
    - name: http
      port: 6080
      targetPort: http
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
    app.kubernetes.io/name: {{ $name }}
    app.kubernetes.io/component: server
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if ne .Values.service.type "ClusterIP" }}
  type: {{ .Values.service.type }}
  {{- end }}
  {{- if .Values.ipv6 }}
  ipFamilyPolicy: PreferDualStack
  {{- end }}
  selector:
    app.kubernetes.io/name: {{ $name }}
    app.kubernetes.io/component: server
  ports:
    - name: client
      appProtocol: {{ eq $tls.clients "required" | ternary "https" "kubernetes.io/h2c" }}
      port: 6000
      targetPort: client
    - name: web
      appProtocol: {{ eq $tls.clients "required" | ternary "https" "http" }}
      port: 6100
      targetPort: client
