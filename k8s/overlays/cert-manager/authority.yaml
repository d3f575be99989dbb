# A CA for this cluster only, because the servers trust every certificate that it issues. To use
# another CA, remove this file, and name the Issuer in certificate.yaml.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: balsa-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: balsa-ca
spec:
  isCA: true
  commonName: balsa
  secretName: balsa-ca
  # Ten years; cert-manager renews it.
  duration: 87600h
  privateKey:
    algorithm: ECDSA
    size: 256
    # With the same key, a renewed CA certificate still verifies existing certificates.
    rotationPolicy: Never
  issuerRef:
    name: balsa-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: balsa
spec:
  ca:
    secretName: balsa-ca
