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
          serviceAccountName: balsa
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
                - name: tls
                  mountPath: /etc/balsa-tls
                  readOnly: true
          volumes:
            - name: backups
              persistentVolumeClaim:
                claimName: balsa-backups
            - name: scripts
              configMap:
                name: balsa-backup
            # The later source wins: with a certificate of its own, the pod gets only the servers'
            # CA, and not their key.
            - name: tls
              projected:
                defaultMode: 0440
                sources:
                  - secret: {name: balsa-tls, optional: true}
                  - secret:
                      name: balsa-backup-tls
                      optional: true
                      items:
                        - {key: tls.crt, path: tls.crt}
                        - {key: tls.key, path: tls.key}
                        # Tells backup.sh whose certificate it has.
                        - {key: tls.crt, path: own.crt}
