apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: balsa
spec:
  # This is the default.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  template:
    spec:
      affinity:
        podAntiAffinity:
          # The loss of one machine must not stop a majority.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/name: balsa
                  app.kubernetes.io/component: server
      containers:
        - name: balsa
          env:
            # These override balsa.toml.
            # A server that receives a snapshot has two caches (docs/operating/sizing.md).
            - name: BALSA_STORAGE__CACHE_BYTES
              value: 1 GiB
            - name: BALSA_TLS__CLIENTS
              value: required
            - name: BALSA_TLS__PEERS
              value: required
          resources:
            requests:
              # One core for modules, one for the rest.
              cpu: "2"
              memory: 4Gi
            limits:
              memory: 4Gi
