apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: balsa
  labels:
    app.kubernetes.io/name: balsa
    app.kubernetes.io/component: server
spec:
  # As in balsa.toml. The cluster has as many members as the smaller of the two numbers.
  replicas: 3
  serviceName: balsa-headless
  # With OrderedReady, balsa-1 would start only when balsa-0 is ready, which needs a majority.
  podManagementPolicy: Parallel
  # Kubernetes restarts the pods one at a time when the template changes. The nodes make that safe
  # (docs/operating/kubernetes.md#rolling-updates).
  updateStrategy:
    type: RollingUpdate
    rollingUpdate:
      # Without this 0, an outdated pod that is deleted out of turn returns with the old template.
      partition: 0
  # For `kubectl rollout undo`.
  revisionHistoryLimit: 3
  selector:
    matchLabels:
      app.kubernetes.io/name: balsa
      app.kubernetes.io/component: server
  template:
    metadata:
      labels:
        app.kubernetes.io/name: balsa
        app.kubernetes.io/component: server
      annotations:
        # For `kubectl exec` and `kubectl logs` if a sidecar is injected.
        kubectl.kubernetes.io/default-container: balsa
    spec:
      serviceAccountName: balsa
      automountServiceAccountToken: false
      # Otherwise Kubernetes sets BALSA_PORT and similar variables for the Service balsa.
      enableServiceLinks: false
      # Stopping a node while another one is down would stop the cluster. So after SIGTERM, a node
      # keeps voting until a majority is ready without that node, for up to these seven days. In a
      # healthy cluster, a node stops within seconds, and needs no preStop.
      terminationGracePeriodSeconds: 604800
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        # New volumes belong to root. Changing the group of all files at each start takes too long.
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      # On different machines and zones if possible. In overlays/production, machines must differ.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: balsa
              app.kubernetes.io/component: server
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/name: balsa
              app.kubernetes.io/component: server
      containers:
        - name: balsa
          image: balsa
          args: ["serve"]
          env:
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            # Nodes replace {name}, for themselves and for others. The final dot avoids lookups in
            # search domains. If the cluster's domain is not cluster.local, change it here, in
            # client.yaml and in k8s/restore.
            - name: BALSA_NODE__ADVERTISE_CLIENT_ADDR
              value: "{name}.balsa-headless.$(POD_NAMESPACE).svc.cluster.local.:6000"
            - name: BALSA_NODE__ADVERTISE_PEER_ADDR
              value: "{name}.balsa-headless.$(POD_NAMESPACE).svc.cluster.local.:6001"
            - name: SERVER_POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # The node reads this claim, and so notices a volume that was restored from a snapshot.
            - name: BALSA_VOLUME_CLAIM
              value: data-$(SERVER_POD_NAME)
            # A node that needs certificates and has none creates this Secret, and balsa-tls-ca.
            - name: BALSA_TLS_SECRET
              value: balsa-tls
            # With this, a node keeps voting after SIGTERM while the majority needs it, reads the
            # StatefulSet's `replicas`, and deletes outdated pods that are not ready.
            - name: BALSA_STATEFUL_SET
              value: balsa
          ports:
            - name: client
              containerPort: 6000
            - name: peer
              containerPort: 6001
            - name: http
              containerPort: 6080
          # /livez answers as soon as the process has read its files, also while the node opens.
          startupProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 300
            # Otherwise a process that hangs would get the pod's seven days to stop.
            terminationGracePeriodSeconds: 60
          # Does not depend on other nodes: a restart would not bring back a leader.
          livenessProbe:
            httpGet:
              path: /livez
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
            terminationGracePeriodSeconds: 60
          # A voter that knows the leader, has applied nearly all entries, and is not stopping.
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 3
            timeoutSeconds: 2
            failureThreshold: 2
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
              # The container's log.
              ephemeral-storage: 64Mi
            limits:
              # Equal to the request, so that the pod is not evicted when memory is short. There is
              # no CPU limit, because a throttled leader misses heartbeats.
              memory: 512Mi
              ephemeral-storage: 1Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          # `kubectl describe pod` shows the end of the log after an error.
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - name: data
              mountPath: /var/lib/balsa
            # Not with subPath, because such files do not follow the ConfigMap.
            - name: config
              mountPath: /etc/balsa
              readOnly: true
            - name: tls
              mountPath: /etc/balsa-tls
              readOnly: true
            - name: targets
              mountPath: /etc/balsa-targets
              readOnly: true
            - name: modules-d
              mountPath: /etc/balsa/modules.d
              readOnly: true
            - name: api-token
              mountPath: /var/run/secrets/kubernetes.io/serviceaccount
              readOnly: true
      volumes:
        - name: config
          configMap:
            name: balsa
        # Empty until a server, `balsa cert secret` or overlays/cert-manager creates this Secret.
        - name: tls
          secret:
            secretName: balsa-tls
            optional: true
            # Read through fsGroup.
            defaultMode: 0440
        # Tokens and certificates for the targets of effects, if there are any.
        - name: targets
          secret:
            secretName: balsa-targets
            optional: true
            defaultMode: 0440
        # More modules. These ConfigMaps can be created later, without a restart. If two have the
        # same file, that with the lower number counts.
        - name: modules-d
          projected:
            sources:
              - configMap: {name: balsa-modules-8, optional: true}
              - configMap: {name: balsa-modules-7, optional: true}
              - configMap: {name: balsa-modules-6, optional: true}
              - configMap: {name: balsa-modules-5, optional: true}
              - configMap: {name: balsa-modules-4, optional: true}
              - configMap: {name: balsa-modules-3, optional: true}
              - configMap: {name: balsa-modules-2, optional: true}
              - configMap: {name: balsa-modules-1, optional: true}
        # For the Role in rbac.yaml, and for the keys that verify clients' tokens.
        # automountServiceAccountToken would also give this token to injected sidecars, and many
        # clusters have a policy against that setting.
        - name: api-token
          projected:
            sources:
              - serviceAccountToken: {path: token, expirationSeconds: 3600}
              - configMap:
                  name: kube-root-ca.crt
                  items: [{key: ca.crt, path: ca.crt}]
              - downwardAPI:
                  items: [{path: namespace, fieldRef: {fieldPath: metadata.namespace}}]
  # The volumes remain when pods or the StatefulSet are deleted. Never let Kubernetes delete them
  # with a persistentVolumeClaimRetentionPolicy: a recovery begins by scaling to zero.
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        # The log needs up to 1.5 GiB (keep_log_bytes and snapshot_log_bytes), and the state is
        # stored twice while a snapshot is received.
        resources:
          requests:
            storage: 8Gi
