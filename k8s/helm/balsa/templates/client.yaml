{{- /* k8s/base/client.yaml explains these settings. */}}
{{- if and .Values.client.enabled (not (.Values.restore).enabled) }}
{{- $name := include "balsa.name" . }}
{{- $tls := (include "balsa.toml" . | fromToml).tls }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-client
  namespace: {{ quote .Release.Namespace }}
  labels:
    {{- include "balsa.labels" . | nindent 4 }}
    app.kubernetes.io/name: {{ $name }}
    app.kubernetes.io/component: client
spec:
  replicas: 1
  revisionHistoryLimit: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: {{ $name }}
      app.kubernetes.io/component: client
  template:
    metadata:
      labels:
        app.kubernetes.io/name: {{ $name }}
        app.kubernetes.io/component: client
        {{- with .Values.commonLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 5
      {{- include "balsa.pod" (list . "fsGroupChangePolicy") | nindent 6 }}
      containers:
        - name: client
          image: {{ include "balsa.image" (list . .Values.client.image) }}
          {{- with .Values.image.pullPolicy }}
          imagePullPolicy: {{ . }}
          {{- end }}
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: BALSA_ENDPOINTS
              value: "{{ $name }}.$(POD_NAMESPACE).svc.{{ .Values.clusterDomain }}.:6000"
            {{- if ne $tls.clients "off" }}
            - name: BALSA_CREDENTIALS
              value: /etc/balsa
            {{- end }}
            {{- with .Values.client.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          readinessProbe:
            exec:
              command: ["test", "-e", "/tmp/checked"]
            periodSeconds: 2
            timeoutSeconds: 10
          resources: {{- toYaml .Values.client.resources | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: identity
              mountPath: /etc/balsa
              readOnly: true
      volumes:
        - name: tmp
          emptyDir:
            sizeLimit: 256Mi
        - name: identity
          projected:
            sources:
              - secret:
                  name: {{ include "balsa.secretName" . }}
                  optional: true
                  items:
                    - key: ca.crt
                      path: ca.crt
              - serviceAccountToken:
                  audience: balsa
                  expirationSeconds: 86400
                  path: token
{{- end }}
