{{- /* Pods have no checksum of these files, because servers reload them. */}}
{{- $name := include "balsa.name" . }}
{{- $data := dict "balsa.toml" (include "balsa.toml" . | trim) }}
{{- $maps := dict $name (dict "data" $data "binaryData" dict) }}
{{- $written := keys $data }}
{{- range include "balsa.modules" . | fromJson }}
  {{- $map := empty .map | ternary $name (print $name "-modules-" .map) }}
  {{- $_ := merge $maps (dict $map (dict "binaryData" (dict (base .path) .base64))) }}
  {{- $written = append $written .path }}
{{- end }}
{{- range $file, $text := .Values.files }}
  {{- if has $file $written }}
    {{- fail (cat "files: the chart writes" $file "itself; use config or modules") }}
  {{- end }}
  {{- if regexMatch "[\x00\ufffd]" $text }}
    {{- fail (cat "files:" $file "is not text in UTF-8") }}
  {{- end }}
{{- end }}
{{- range $map, $contents := $maps }}
{{- $files := and $contents.data $.Values.files }}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $map }}
  namespace: {{ quote $.Release.Namespace }}
  labels:
    {{- include "balsa.labels" $ | nindent 4 }}
  annotations:
    argocd.argoproj.io/sync-options: ServerSideApply=true
{{- with $contents.data }}
data:
  {{- toYaml . | nindent 2 }}
  {{- range $file, $text := $files }}
  {{ quote $file }}: {{ quote $text }}
  {{- end }}
{{- end }}
binaryData: {{- toYaml $contents.binaryData | nindent 2 }}
{{- end }}
