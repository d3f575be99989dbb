# Restricts connections to the servers. A closed cluster also refuses strangers by itself. In an
# open one (docs/operating/security.md#close-an-open-cluster), this may be the only protection.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: balsa
  labels:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: server
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: balsa
      app.kubernetes.io/component: server
  # Outgoing connections are not restricted: the addresses of DNS, targets and collectors vary.
  policyTypes: [Ingress]
  ingress:
    # Raft, and commands that change the cluster: only servers.
    - from:
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: balsa
              app.kubernetes.io/component: server
      ports:
        - port: peer
          protocol: TCP
    # Clients, metrics and readiness: all pods in this namespace. The kubelet has access anyway.
    - from:
        - podSelector: {}
      ports:
        - port: client
          protocol: TCP
        - port: http
          protocol: TCP
