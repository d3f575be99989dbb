{{- /* Pods have no checksum of these files, because servers reload them. */}}
{{- $binary := dict }}
{{- range include "balsa.modules" . | fromJson }}
  {{- $_ := set $binary .path .base64 }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "balsa.name" . }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
data:
  {{- dict "balsa.toml" (include "balsa.toml" . | trim) | toYaml | nindent 2 }}
  {{- range $name, $text := .Values.files }}
    {{- if or (eq $name "balsa.toml") (hasKey $binary $name) }}
      {{- fail (cat "files: the chart writes" $name "itself; use config or modules") }}
    {{- end }}
    {{- if regexMatch "[\x00\ufffd]" $text }}
      {{- fail (cat "files:" $name "is not text in UTF-8") }}
    {{- end }}
  {{ quote $name }}: {{ quote $text }}
  {{- end }}
binaryData: {{- toYaml $binary | nindent 2 }}
