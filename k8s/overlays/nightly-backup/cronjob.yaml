apiVersion: batch/v1
kind: CronJob
metadata:
  name: balsa-backup
  labels:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: backup
spec:
  schedule: "17 2 * * *"
  concurrencyPolicy: Forbid
  # If the controller did not run at that time.
  startingDeadlineSeconds: 3600
  successfulJobsHistoryLimit: 1
  failedJobsHistoryLimit: 3
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 14400
      template:
        metadata:
          labels:
            app.kubernetes.io/name: balsa
            # The NetworkPolicy selects this label.
            app.kubernetes.io/component: backup
        spec:
          serviceAccountName: balsa-backup
          automountServiceAccountToken: false
          enableServiceLinks: false
          # Keeps the logs of each attempt.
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
            - name: backup
              image: balsa-client
              command: ["sh", "/scripts/backup.sh", "/backups", "7"]
              env:
                - name: POD_NAMESPACE
                  valueFrom:
                    fieldRef:
                      fieldPath: metadata.namespace
                # These nodes report the peer ports, which serve backups.
                - name: BALSA_ENDPOINTS
                  value: "balsa.$(POD_NAMESPACE).svc.cluster.local.:6000"
                - name: BALSA_CREDENTIALS
                  value: /etc/balsa
              resources:
                requests:
                  cpu: 100m
                  memory: 128Mi
                  ephemeral-storage: 16Mi
                limits:
                  cpu: "1"
                  memory: 128Mi
                  ephemeral-storage: 64Mi
              securityContext:
                allowPrivilegeEscalation: false
                readOnlyRootFilesystem: true
                capabilities:
                  drop: [ALL]
              terminationMessagePolicy: FallbackToLogsOnError
              volumeMounts:
                - name: backups
                  mountPath: /backups
                - name: scripts
                  mountPath: /scripts
                  readOnly: true
                - name: identity
                  mountPath: /etc/balsa
                  readOnly: true
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: balsa-backups
            - name: scripts
              configMap:
                name: balsa-backup
            - name: identity
              projected:
                defaultMode: 0440
                sources:
                  # Only the servers' CA, and not their key.
                  - secret:
                      name: balsa-tls
                      optional: true
                      items: [{key: ca.crt, path: ca.crt}]
                  - serviceAccountToken: {audience: balsa, expirationSeconds: 86400, path: token}
                  # If this Secret exists, the job uses its certificate instead of the token.
                  - secret:
                      name: balsa-backup-tls
                      optional: true
                      items:
                        - {key: tls.crt, path: tls.crt}
                        - {key: tls.key, path: tls.key}
