{{- /* k8s/base/statefulset.yaml explains these settings. */}}
{{- $name := include "balsa.name" . }}
{{- $toml := include "balsa.toml" . | fromToml }}
{{- $tls := $toml.tls }}
{{- /* A path can be mounted only once. */}}
{{- $tokenPath := "/var/run/secrets/kubernetes.io/serviceaccount" }}
{{- $mountsToken := true }}
{{- range .Values.extraVolumeMounts }}
  {{- if eq (clean .mountPath) $tokenPath }}
    {{- $mountsToken = false }}
  {{- end }}
{{- end }}
{{- include "balsa.checkVolumeSize" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
    app.kubernetes.io/name: {{ $name }}
    app.kubernetes.io/component: server
spec:
  replicas: {{ if (.Values.restore).enabled }}0{{ else }}{{ .Values.replicas }}{{ end }}
  serviceName: {{ $name }}-headless
  podManagementPolicy: Parallel
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      partition: 0
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}
        app.kubernetes.io/component: server
        {{- with merge dict (.Values.podLabels | default dict) (.Values.commonLabels | default dict) }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: balsa
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}{{ if ((.Values.serviceAccount).server).enabled }}-server{{ end }}
      automountServiceAccountToken: {{ .Values.automountServiceAccountToken }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 604800
      {{- include "balsa.pod" (list . "") | nindent 6 }}
      {{- with .Values.affinity }}
      affinity: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}
              app.kubernetes.io/component: server
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: {{ $name }}
              app.kubernetes.io/component: server
      containers:
        - name: balsa
          image: {{ include "balsa.image" (list . .Values.image) }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          args: ["serve"]
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: BALSA_NODE__ADVERTISE_CLIENT_ADDR
              value: "{name}.{{ $name }}-headless.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}.:6000"
            - name: BALSA_NODE__ADVERTISE_PEER_ADDR
              value: "{name}.{{ $name }}-headless.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}.:6001"
            {{- if include "balsa.hasVolumeIdentity" . }}
            - name: SERVER_POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: BALSA_VOLUME_CLAIM
              value: data-$(SERVER_POD_NAME)
            {{- end }}
            {{- if include "balsa.provisions" . }}
            - name: BALSA_TLS_SECRET
              value: {{ include "balsa.secretName" . }}
            {{- end }}
            - name: BALSA_STATEFUL_SET
              value: {{ $name }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- if or $toml.archive (.Values.restore).enabled }}
          envFrom:
            - secretRef:
                name: {{ (.Values.archive).secretName | default (print $name "-archive") | quote }}
                optional: true
          {{- end }}
          ports:
            - name: client
              containerPort: 6000
            - name: peer
              containerPort: 6001
            - name: http
              containerPort: 6080
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
            terminationGracePeriodSeconds: 60
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 3
            timeoutSeconds: 2
            failureThreshold: 2
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: data
              mountPath: /var/lib/balsa
            - name: config
              mountPath: /etc/balsa
              readOnly: true
            - name: tls
              mountPath: /etc/balsa-tls
              readOnly: true
            - name: targets
              mountPath: /etc/balsa-targets
              readOnly: true
            - name: modules-d
              mountPath: /etc/balsa/modules.d
              readOnly: true
            {{- if $mountsToken }}
            - name: api-token
              mountPath: {{ $tokenPath }}
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        - name: tls
          secret:
            secretName: {{ include "balsa.secretName" . }}
            {{- /* A server that is to create the Secret must start without it. */}}
            {{- $isRequired := list $tls.clients $tls.peers | has "required" }}
            optional: {{ and $isRequired (not (include "balsa.provisions" .)) | not }}
            defaultMode: 0440
        - name: targets
          secret:
            secretName: {{ (.Values.targets).secretName | default (print $name "-targets") | quote }}
            optional: true
            defaultMode: 0440
        - name: modules-d
          projected:
            sources:
              {{- range untilStep 8 0 -1 }}
              - configMap: {name: {{ $name }}-modules-{{ . }}, optional: true}
              {{- end }}
        {{- if $mountsToken }}
        - name: api-token
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap:
                  name: kube-root-ca.crt
                  items: [{key: ca.crt, path: ca.crt}]
              - downwardAPI:
                  items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.storage.size }}
