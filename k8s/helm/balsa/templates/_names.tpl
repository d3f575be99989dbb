{{/*
The name of the cluster and its objects. It is also the label app.kubernetes.io/name: the selectors
of k8s/base have no label for the instance, and would otherwise select the pods of all releases.
*/}}
{{- define "balsa.name" }}
  {{- $name := contains "balsa" .Release.Name | ternary "" "-balsa" | print .Release.Name }}
  {{- $name = .Values.fullnameOverride | default $name }}
  {{- /* A StatefulSet adds 11 characters for a label, which can have 63. */}}
  {{- if not (regexMatch "^[a-z]([a-z0-9-]{0,50}[a-z0-9])?$" $name) }}
    {{- fail (cat "the name" (quote $name) "must begin with a letter, and have at most 52 of a-z,"
      "0-9 and `-`; rename the release, or set fullnameOverride") }}
  {{- end }}
  {{- $name }}
{{- end }}

{{/* Not for pods, whose template would change with each version of the chart. */}}
{{- define "balsa.labels" -}}
app.kubernetes.io/part-of: balsa
app.kubernetes.io/instance: {{ quote .Release.Name }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ replace "+" "_" .Chart.Version }}
{{- range $key, $value := .Values.commonLabels }}
  {{- $own := "^(app.kubernetes.io/(name|component|part-of|instance|managed-by)|helm.sh/chart)$" }}
  {{- if regexMatch $own $key }}
    {{- fail (cat "commonLabels: the chart sets" $key "itself") }}
  {{- end }}
{{ quote $key }}: {{ quote $value }}
{{- end }}
{{- end }}

{{- define "balsa.secretName" }}
  {{- .Values.tls.secretName | default (print (include "balsa.name" .) "-tls") | quote }}
{{- end }}

{{/* Takes a list: the context, and the values of an image. */}}
{{- define "balsa.image" }}
  {{- $root := first . }}
  {{- $image := last . }}
  {{- $common := $root.Values.image.tag | default $root.Chart.AppVersion | splitList "@" | first }}
  {{- printf "%s:%s" $image.repository ($image.tag | default $common) | quote }}
{{- end }}
