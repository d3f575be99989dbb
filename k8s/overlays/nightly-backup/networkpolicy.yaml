# Allows backups to connect to the peer port, in addition to the base's policy.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: balsa-backup
  labels:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: server
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: balsa
      app.kubernetes.io/component: server
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: balsa
              app.kubernetes.io/component: backup
      ports:
        - port: peer
          protocol: TCP
