#!/bin/sh
# go_statefulset.sh: deletes the servers, applies all manifests, and waits until the new servers are
# ready. They have the same volumes, but modules of swap-module.sh are replaced by those in the
# manifests.
. "$(dirname "$0")/lib.sh"
take_options "$@"
read_overlay
need_cluster
# shellcheck disable=SC2119 # no options
check_overlay

# Only running servers can remove members, and the remaining servers may lack a majority.
running=$(kube get statefulset balsa --ignore-not-found --output 'jsonpath={.spec.replicas}')
desired=$(printf '%s\n' "$manifests" | awk '
    /^kind: / { kind = $2 }
    /^  replicas: / && kind == "StatefulSet" { print $2 }')
[ "${running:-0}" -le "${desired:-1}" ] ||
    fail "there are $running servers, but $overlay has $desired; apply it first, and wait until" \
        "the other pods are gone (docs/operating/kubernetes.md#scale)"

delete statefulset/balsa
say "applying $overlay"
apply "$overlay" ||
    fail "the servers are deleted, but their volumes are not; correct $overlay and try again"
wait_for_servers
show_servers
