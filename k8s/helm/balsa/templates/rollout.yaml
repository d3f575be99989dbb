{{- /* k8s/overlays/rollout explains these settings. */}}
{{- if and (.Values.rollout).enabled (not (.Values.restore).enabled) }}
{{- if ne (int .Values.partition) 9 }}
  {{- fail "with rollout.enabled, the Job restarts the servers; leave partition at 9" }}
{{- end }}
{{- $name := include "balsa.name" . }}
{{- $pods := list }}
{{- range until 9 }}
  {{- $pods = append $pods (printf "%s-%d" $name .) }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
data: {{- (.Files.Glob "files/*.sh").AsConfig | nindent 2 }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, patch]
    resourceNames: [{{ quote $name }}]
  - apiGroups: [""]
    resources: [pods]
    verbs: [list]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, delete]
    resourceNames: {{ toJson $pods }}
  - apiGroups: [""]
    resources: [pods/exec]
    verbs: [get, create]
    resourceNames: {{ toJson $pods }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-rollout
subjects:
  - kind: ServiceAccount
    name: {{ $name }}-rollout
{{- /* While servers leave the cluster, not all pods are voters, as the script requires. */}}
{{- if eq (.Values.members | default .Values.replicas | int) (int .Values.replicas) }}
---
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-rollout
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade,post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    {{- /* k8s/overlays/argocd explains this. */}}
    argocd.argoproj.io/hook: Sync
spec:
  backoffLimit: 2
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}
        app.kubernetes.io/component: rollout
        {{- with .Values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}-rollout
      enableServiceLinks: false
      restartPolicy: Never
      {{- include "balsa.pod" (list . "fsGroupChangePolicy") | nindent 6 }}
      containers:
        - name: rollout
          image: {{ required "rollout.image is missing; use --reset-then-reuse-values" .Values.rollout.image | quote }}
          command: [sh, /scripts/rollout.sh, --current-context, --name, {{ quote $name }}]
          env:
            - name: HOME
              value: /tmp
          resources:
            requests: {cpu: 50m, memory: 128Mi, ephemeral-storage: 16Mi}
            limits: {cpu: "1", memory: 256Mi, ephemeral-storage: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: scripts
              mountPath: /scripts
              readOnly: true
            - name: tmp
              mountPath: /tmp
      volumes:
        - name: scripts
          configMap:
            name: {{ $name }}-rollout
        - name: tmp
          emptyDir: {}
{{- end }}
{{- end }}
