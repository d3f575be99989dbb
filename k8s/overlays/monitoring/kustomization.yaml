# Metrics, alerts and a dashboard for the Prometheus operator and Grafana, as installed by
# kube-prometheus-stack. Apply it beside the base or another overlay, in the same namespace:
# kubectl apply --server-side --force-conflicts -k k8s/overlays/monitoring
#
# By default, kube-prometheus-stack selects objects by the label `release`, with the name of its
# Helm release. An overlay can add it:
#
#   resources: [../monitoring]
#   labels:
#     - pairs:
#         release: prometheus
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - networkpolicy.yaml
  - servicemonitor.yaml
  - prometheusrule.yaml

configMapGenerator:
  - name: balsa-dashboard
    files:
      - balsa.json=dashboard.json
    options:
      labels:
        # Grafana's sidecar selects this label.
        grafana_dashboard: "1"

generatorOptions:
  # With a hash in the name, each change would leave an old ConfigMap.
  disableNameSuffixHash: true

labels:
  - pairs:
      app.kubernetes.io/part-of: balsa
