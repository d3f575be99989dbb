# For seven backups, each as large as the state, and one that is being written.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: balsa-backups
  labels:
    app.kubernetes.io/name: balsa
    # Not `server`, so that deleting the servers' volumes does not include this one.
    app.kubernetes.io/component: backup
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 32Gi
