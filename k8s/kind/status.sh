#!/bin/sh
# status.sh: shows balsa's objects in Kubernetes, the client's check, the nodes and the modules.
# Exit code 1 if no server is ready.
. "$(dirname "$0")/lib.sh"
take_options "$@"
need_cluster

say "Kubernetes"
kube get statefulset,deployment,pods,services,persistentvolumeclaims,poddisruptionbudgets \
    --output wide --selector app.kubernetes.io/name=balsa

say "the client's check"
kube logs deployment/balsa-client --tail=10 || say "there is no client; go_pods.sh creates it"

say "balsa"
on_server status || fail "no server answers; see 'kubectl describe pod' and 'kubectl logs'"
say "modules"
on_server module list
