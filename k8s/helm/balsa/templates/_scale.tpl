{{/*
Refuses to stop servers that are still members, because the others may then lack a majority.
Without a cluster, as in `helm template`, `lookup` finds nothing.
*/}}
{{- define "balsa.checkScaleDown" }}
  {{- $name := include "balsa.name" . }}
  {{- $namespace := .Release.Namespace }}
  {{- $desired := int .Values.replicas }}
  {{- $running := lookup "apps/v1" "StatefulSet" $namespace $name | dig "spec" "replicas" 0 | int }}
  {{- range $ordinal := untilStep $desired $running 1 }}
    {{- $toml := lookup "v1" "ConfigMap" $namespace $name | dig "data" "balsa.toml" "" | fromToml }}
    {{- $isMember := dig "cluster" "replicas" 0 $toml | lt $ordinal }}
    {{- $pod := printf "%s-%d" $name $ordinal }}
    {{- range lookup "v1" "Pod" $namespace $pod | dig "status" "conditions" list }}
      {{- $isMember = or $isMember (and (eq .type "Ready") (eq .status "True")) }}
    {{- end }}
    {{- if $isMember }}
      {{- fail (print "replicas=" $desired " would stop the member " $pod "; first set replicas="
        $running ",members=" $desired ", and wait until `balsa member list` no longer shows it") }}
    {{- end }}
  {{- end }}
{{- end }}
