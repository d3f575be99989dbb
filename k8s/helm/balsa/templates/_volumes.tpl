{{/*
Refuses a size that differs from the StatefulSet's. Kubernetes would reject it too, but without
naming the size, and only after Helm has changed the other objects.
*/}}
{{- define "balsa.checkVolumeSize" }}
  {{- $name := include "balsa.name" . }}
  {{- $servers := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- range $servers | dig "spec" "volumeClaimTemplates" list }}
    {{- $size := dig "spec" "resources" "requests" "storage" "" . | toString }}
    {{- $has := include "balsa.bytes" $size }}
    {{- $wanted := include "balsa.bytes" $.Values.storage.size }}
    {{- if and (eq .metadata.name "data") $has $wanted (ne $has $wanted) }}
      {{- fail (print "storage.size is " $.Values.storage.size ", but the StatefulSet " $name " has "
        $size ", which Kubernetes cannot change in place; follow"
        " docs/operating/kubernetes.md#enlarge-the-volumes") }}
    {{- end }}
  {{- end }}
{{- end }}

{{- /* The bytes of a size, which Kubernetes may rewrite: 1.5Gi as 1536Mi. Empty for other units. */}}
{{- define "balsa.bytes" }}
  {{- $units := dict "M" 1000000 "G" 1000000000 "T" 1000000000000 }}
  {{- $units = merge $units (dict "Mi" 1048576 "Gi" 1073741824 "Ti" 1099511627776) }}
  {{- $number := regexFind "^[0-9.]+" . }}
  {{- with get $units (trimPrefix $number .) }}{{ mulf $number . | int64 }}{{ end }}
{{- end }}
