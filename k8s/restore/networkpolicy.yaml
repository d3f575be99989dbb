# Lets the pod reach the peer port, so that it sees running servers and refuses to work beside them.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: balsa-restore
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
              app.kubernetes.io/component: restore
      ports:
        - port: peer
          protocol: TCP
