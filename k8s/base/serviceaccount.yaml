# For the servers and the client, which so do not get the rights of `default`. Only the servers
# mount a token for Kubernetes' API.
apiVersion: v1
kind: ServiceAccount
metadata:
  name: balsa
automountServiceAccountToken: false
