{{- /*
Makes a new cluster require TLS between its servers (docs/operating/tls.md#a-new-cluster). A Job
decides whether it is new: `lookup` finds nothing in `helm template` and Argo CD, which also runs
this hook at each sync.

After a first installation that has failed, Helm runs the next attempt as an upgrade. So the Job also
runs before an upgrade, but only while the release has created nothing. The upgrade of an existing
cluster needs neither the Job nor the permissions to create its Role.
*/}}
{{- $name := include "balsa.name" . }}
{{- if include "balsa.provisions" . }}
{{- $secret := include "balsa.secretName" . | trimAll "\"" }}
{{- $claims := list }}
{{- range until 9 }}
  {{- $claims = append $claims (printf "data-%s-%d" $name .) }}
{{- end }}
{{- $hosts := list $name }}
{{- range list "" ".svc" (print ".svc." .Values.clusterDomain) }}
  {{- $hosts = append $hosts (print $name "." $.Release.Namespace .) }}
  {{- $hosts = append $hosts (print "*." $name "-headless." $.Release.Namespace .) }}
{{- end }}
apiVersion: v1
kind: ServiceAccount
{{ include "balsa.provision" (list . 0) }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
{{ include "balsa.provision" (list . 0) }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get]
    resourceNames: [{{ quote $name }}]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get]
    resourceNames: {{ toJson $claims }}
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, patch]
    resourceNames: {{ list $secret (print $name "-tls-ca") | toJson }}
  # Kubernetes cannot limit this verb to a name.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [create]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
{{ include "balsa.provision" (list . 1) }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-provision
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-provision
---
apiVersion: batch/v1
kind: Job
{{ include "balsa.provision" (list . 2) }}
spec:
  backoffLimit: 2
  # With an image that cannot be pulled, Argo CD would wait for ever.
  activeDeadlineSeconds: 300
  # After `helm template`, nothing else deletes it, and a later apply could not change it.
  ttlSecondsAfterFinished: 300
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}
        app.kubernetes.io/component: provision
        # With a sidecar, the Job would not end.
        sidecar.istio.io/inject: "false"
        {{- with .Values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        linkerd.io/inject: disabled
    spec:
      serviceAccountName: {{ $name }}-provision
      enableServiceLinks: false
      restartPolicy: Never
      {{- include "balsa.pod" (list . "fsGroupChangePolicy") | nindent 6 }}
      containers:
        - name: provision
          image: {{ include "balsa.image" (list . .Values.image) }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args:
            - cert
            - provision
            - /tmp/tls
            - --cluster={{ $name }}
            - {{ print "--secret=" $secret | quote }}
            - {{ print "--name=" (join "," $hosts) | quote }}
          resources:
            requests: {cpu: 10m, memory: 128Mi, ephemeral-storage: 16Mi}
            limits: {cpu: "1", memory: 128Mi, ephemeral-storage: 64Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: tmp
          emptyDir: {medium: Memory}
{{- end }}

{{- /* Not empty if the release has these objects. The values of an earlier chart lack the switch. */}}
{{- define "balsa.provisions" }}
  {{- $isOn := ne (toString .Values.tls.provision) "false" }}
  {{- $isOptional := eq (include "balsa.toml" . | fromToml).tls.peers "optional" }}
  {{- if and $isOn $isOptional }}true{{ end }}
{{- end }}

{{- /* Not empty if no earlier attempt has got past the hooks. */}}
{{- define "balsa.isFirstAttempt" }}
  {{- $name := include "balsa.name" . }}
  {{- $servers := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
  {{- /* It remains while the StatefulSet is replaced, as for larger volumes. */}}
  {{- $config := lookup "v1" "ConfigMap" .Release.Namespace $name }}
  {{- if not (or $servers $config) }}true{{ end }}
{{- end }}

{{- /* The metadata of these objects. Takes a list: the context, and the object's turn. */}}
{{- define "balsa.provision" -}}
metadata:
  name: {{ include "balsa.name" (first .) }}-provision
  namespace: {{ quote (first .).Release.Namespace }}
  labels:
    {{- include "balsa.labels" (first .) | nindent 4 }}
  annotations:
    helm.sh/hook: pre-install{{ if include "balsa.isFirstAttempt" (first .) }},pre-upgrade{{ end }}
    helm.sh/hook-weight: {{ last . | quote }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
