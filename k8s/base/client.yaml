# A client in the cluster. When it starts, it checks the cluster; its log has the result. Then it
# waits for `kubectl exec -it deploy/balsa-client -- balsa put a b`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: balsa-client
  labels:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: client
spec:
  replicas: 1
  revisionHistoryLimit: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: balsa
      app.kubernetes.io/component: client
  template:
    metadata:
      labels:
        app.kubernetes.io/name: balsa
        app.kubernetes.io/component: client
    spec:
      serviceAccountName: balsa
      automountServiceAccountToken: false
      # As in the StatefulSet.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 5
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # Owns /tmp.
        fsGroup: 65532
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: client
          image: balsa-client
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: BALSA_ENDPOINTS
              value: "balsa.$(POD_NAMESPACE).svc.cluster.local.:6000"
            # With ca.crt in this directory, `balsa` uses TLS and sends the token.
            - name: BALSA_CREDENTIALS
              value: /etc/balsa
          # The check has passed.
          readinessProbe:
            exec:
              command: ["test", "-e", "/tmp/checked"]
            periodSeconds: 2
            timeoutSeconds: 10
          resources:
            requests:
              cpu: 10m
              memory: 128Mi
              ephemeral-storage: 16Mi
            limits:
              cpu: "1"
              memory: 128Mi
              # Includes /tmp.
              ephemeral-storage: 384Mi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: tmp
              mountPath: /tmp
            - name: identity
              mountPath: /etc/balsa
              readOnly: true
      volumes:
        # For /tmp/checked, backups and modules.
        - name: tmp
          emptyDir:
            sizeLimit: 256Mi
        # The servers' CA, once the Secret exists, and a token for this pod's ServiceAccount.
        # Your application's pods need the same volume (docs/operating/security.md).
        - name: identity
          projected:
            sources:
              - secret:
                  name: balsa-tls
                  optional: true
                  items:
                    - key: ca.crt
                      path: ca.crt
              - serviceAccountToken:
                  audience: balsa
                  # Outlasts an outage of Kubernetes' API by hours.
                  expirationSeconds: 86400
                  path: token
