# Runs `balsa restore` with the volume and configuration of balsa-0, and waits for the backup on
# standard input. k8s/base/statefulset.yaml explains the other settings.
apiVersion: v1
kind: Pod
metadata:
  name: balsa-restore
  labels:
    app.kubernetes.io/name: balsa
    # Not `server`, so that no Service selects it.
    app.kubernetes.io/component: restore
spec:
  serviceAccountName: balsa
  automountServiceAccountToken: false
  enableServiceLinks: false
  # The backup can be sent only once. After an error, delete the pod and apply it again.
  restartPolicy: Never
  securityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532
    fsGroupChangePolicy: OnRootMismatch
    seccompProfile:
      type: RuntimeDefault
  containers:
    - name: balsa
      image: balsa
      args: ["restore", "/dev/stdin", "--name", "balsa-0"]
      # Standard input ends with the first `kubectl attach`.
      stdin: true
      stdinOnce: true
      env:
        - name: POD_NAMESPACE
          valueFrom:
            fieldRef:
              fieldPath: metadata.namespace
        # The addresses of the new cluster's first member.
        - name: BALSA_NODE__ADVERTISE_CLIENT_ADDR
          value: "{name}.balsa-headless.$(POD_NAMESPACE).svc.cluster.local.:6000"
        - name: BALSA_NODE__ADVERTISE_PEER_ADDR
          value: "{name}.balsa-headless.$(POD_NAMESPACE).svc.cluster.local.:6001"
      resources:
        requests:
          cpu: 250m
          memory: 512Mi
          ephemeral-storage: 64Mi
        limits:
          # Unlike a server, it sends no heartbeats.
          cpu: "2"
          memory: 512Mi
          ephemeral-storage: 1Gi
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
  volumes:
    - name: data
      persistentVolumeClaim:
        claimName: data-balsa-0
    - name: config
      configMap:
        name: balsa
    - name: tls
      secret:
        secretName: balsa-tls
        optional: true
        defaultMode: 0440
    - name: targets
      secret:
        secretName: balsa-targets
        optional: true
        defaultMode: 0440
    - name: modules-d
      projected:
        sources:
          - configMap: {name: balsa-modules-8, optional: true}
          - configMap: {name: balsa-modules-7, optional: true}
          - configMap: {name: balsa-modules-6, optional: true}
          - configMap: {name: balsa-modules-5, optional: true}
          - configMap: {name: balsa-modules-4, optional: true}
          - configMap: {name: balsa-modules-3, optional: true}
          - configMap: {name: balsa-modules-2, optional: true}
          - configMap: {name: balsa-modules-1, optional: true}
