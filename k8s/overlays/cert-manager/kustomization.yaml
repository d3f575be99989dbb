# Lets cert-manager issue and renew the certificate in the Secret `balsa-tls`. Apply it before the
# base or another overlay, in the same namespace. Otherwise a server creates that Secret, and the
# servers and clients lose contact for a while when cert-manager replaces the CA.
#
#   kubectl apply --server-side --force-conflicts -k k8s/overlays/cert-manager
#   kubectl wait --for=condition=Ready certificate/balsa
#
# The certificate contains the namespace `default`. For another one:
#
#   kubectl kustomize k8s/overlays/cert-manager | sed 's/\.default/.shop/' |
#       kubectl apply --server-side --force-conflicts --namespace shop --filename -
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization

resources:
  - authority.yaml
  - certificate.yaml

labels:
  - pairs:
      app.kubernetes.io/part-of: balsa
