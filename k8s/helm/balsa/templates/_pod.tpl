{{/* Settings of all pods. Takes a list: the context, and a key of podSecurityContext to omit. */}}
{{- define "balsa.pod" }}
  {{- $values := (first .).Values }}
  {{- $security := omit ($values.podSecurityContext | default dict) (last .) }}
  {{- if $values.openshift }}
    {{- $security = omit $security "runAsUser" "runAsGroup" "fsGroup" }}
  {{- end }}
  {{- $pod := dict "securityContext" $security }}
  {{- range $key, $value := pick $values "imagePullSecrets" "nodeSelector" "tolerations" }}
    {{- if $value }}
      {{- $_ := set $pod $key $value }}
    {{- end }}
  {{- end }}
  {{- toYaml $pod }}
{{- end }}

{{/* Not empty if servers read their claims. The values of an earlier chart may lack the switch. */}}
{{- define "balsa.hasVolumeIdentity" }}
  {{- if ne (toString (.Values.volumeIdentity).enabled) "false" }}true{{ end }}
{{- end }}

{{/* Not empty if servers may create the Secrets NAME-tls and NAME-tls-ca. */}}
{{- define "balsa.provisions" }}
  {{- $isOn := ne (toString .Values.tls.provision) "false" }}
  {{- if and $isOn (not .Values.tls.secretName) }}true{{ end }}
{{- end }}

{{/* Not empty if servers have a Role, with which they also read their StatefulSet and pods. */}}
{{- define "balsa.hasRole" }}
  {{- or (include "balsa.hasVolumeIdentity" .) (include "balsa.provisions" .) }}
{{- end }}
