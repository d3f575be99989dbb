# DNS names for each server, balsa-0.balsa-headless and so on. The servers use them.
apiVersion: v1
kind: Service
metadata:
  name: balsa-headless
  labels:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: server
spec:
  clusterIP: None
  # Servers become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: server
  ports:
    - name: client
      port: 6000
      targetPort: client
    - name: peer
      port: 6001
      targetPort: peer
    - name: http
      port: 6080
      targetPort: http
---
# For clients: connects to any server that is ready. Followers forward commands to the leader.
apiVersion: v1
kind: Service
metadata:
  name: balsa
  labels:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: server
spec:
  selector:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: server
  ports:
    # Tells service meshes and gateways to use HTTP/2 without TLS.
    - name: client
      appProtocol: kubernetes.io/h2c
      port: 6000
      targetPort: client
    # The same for HTTP/1.1 and `fetch`, which refuses port 6000.
    - name: web
      appProtocol: http
      port: 6100
      targetPort: client
