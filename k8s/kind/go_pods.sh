#!/bin/sh
# go_pods.sh: deletes the client and creates it again, waits until its check of the cluster has
# passed, and shows the result.
. "$(dirname "$0")/lib.sh"
take_options "$@"
read_overlay
need_cluster
check_overlay --selector "$clients"

delete deployment/balsa-client
say "applying the client of $overlay"
apply "$overlay" --selector "$clients"
wait_for_check
