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

delete statefulset/balsa
say "applying $overlay"
apply "$overlay" ||
    fail "the servers are deleted, but their volumes are not; correct $overlay and try again"
wait_for_servers
show_servers
