{{- /* k8s/overlays/restore-archive explains these settings. */}}
{{- $name := include "balsa.name" . }}
{{- $archive := (include "balsa.toml" . | fromToml).archive | default dict }}
{{- $restore := .Values.restore | default dict }}
{{- if $restore.enabled }}
{{- $url := $restore.url | default $archive.url | required "restore.enabled needs archive.url or restore.url" }}
{{- $args := list "restore" $url (print "--name=" $name "-0") }}
{{- if or $archive.encrypt_to $restore.secretName }}
  {{- $args = append $args "--decrypt-with=/etc/balsa-restore/archive.key" }}
{{- end }}
{{- with $restore.until }}
  {{- $args = append $args (print "--until=" .) }}
{{- end }}

{{- /* A server's pod, so that it has the same identity, and gets a volume where a server can run. */}}
{{- $servers := (include (print .Template.BasePath "/statefulset.yaml") . | fromYaml).spec }}
{{- $pod := $servers.template }}
{{- $_ := set $pod.metadata.labels "app.kubernetes.io/component" "restore" }}
{{- $container := omit (first $pod.spec.containers) "ports" "startupProbe" "livenessProbe" "readinessProbe" }}
{{- $_ = set $container "args" $args }}
{{- $mount := dict "name" "restore" "mountPath" "/etc/balsa-restore" "readOnly" true }}
{{- $_ = set $container "volumeMounts" (append $container.volumeMounts $mount) }}
{{- $data := dict "name" "data" "persistentVolumeClaim" (dict "claimName" (print "data-" $name "-0")) }}
{{- $secretName := $restore.secretName | default (print $name "-restore") }}
{{- $key := dict "name" "restore" "secret" (dict "secretName" $secretName "optional" true "defaultMode" 0440) }}
{{- $_ = set $pod.spec "volumes" (concat (list $data) $pod.spec.volumes (list $key)) }}
{{- $_ = set $pod.spec "containers" (list $container) }}
{{- $_ = set $pod.spec "restartPolicy" "Never" }}
{{- /* Only a server needs days to stop. */}}
{{- $_ = unset $pod.spec "terminationGracePeriodSeconds" }}
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-restore
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
spec:
  backoffLimit: 0
  template: {{- toYaml $pod | nindent 4 }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: data-{{ $name }}-0
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
    app.kubernetes.io/name: {{ $name }}
    app.kubernetes.io/component: server
    balsa/data: "true"
  annotations:
    # The restored volume must outlast restore.enabled.
    helm.sh/resource-policy: keep
    argocd.argoproj.io/sync-options: Prune=false,Delete=false
    kustomize.toolkit.fluxcd.io/prune: disabled
spec: {{- toYaml (first $servers.volumeClaimTemplates).spec | nindent 2 }}
{{- else if or $archive $restore.url }}
  {{- with lookup "batch/v1" "Job" .Release.Namespace (print $name "-restore") }}
    {{- if not (dig "status" "succeeded" 0 .) }}
      {{- fail (print "the Job " $name "-restore has not succeeded, so the servers could create an"
        " empty cluster; see its log, or delete it to start them anyway") }}
    {{- end }}
  {{- end }}
{{- end }}
