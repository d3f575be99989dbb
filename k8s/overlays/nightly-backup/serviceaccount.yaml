# The job's own account, so that its access rule lets no other pod download all data.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: balsa-backup
automountServiceAccountToken: false
