#!/bin/sh
# go_statefulset.sh [--fewer]: deletes the servers, applies all manifests, and waits until the new
# servers are ready. They have the same volumes, but modules of swap-module.sh are replaced by those
# in the manifests.
#
#   --fewer               allow fewer servers than run now; they may lack a majority
. "$(dirname "$0")/lib.sh"

own_option() {
    [ "$1" = --fewer ] || return 1
    fewer=1
}
take_options "$@"
read_overlay
need_cluster
check_replicas
# shellcheck disable=SC2119 # no options
check_overlay

delete statefulset/balsa
say "applying $overlay"
apply "$overlay" ||
    fail "the servers are deleted, but their volumes are not; correct $overlay and try again"
say "waiting until all servers are ready"
kube rollout status statefulset/balsa --timeout="${timeout}s" || {
    show_servers >&2
    fail "not all servers are ready after $timeout s; see 'kubectl describe pod' and 'kubectl logs'"
}
show_servers
