# shellcheck shell=sh
# shellcheck disable=SC2153,SC2154 # k8s/tests/kind/cases sets these variables
#
# Cases of k8s/tests/kind/cases that upgrade and scale a cluster with kubectl alone, under a writer.

# push_image TAG: the servers' image under another name.
push_image() {
    docker tag "$REGISTRY/balsa:$VERSION" "$REGISTRY/balsa:$1"
    docker push --quiet "$REGISTRY/balsa:$1" >/dev/null
}
# apply_edited SCRIPT: applies the manifests after sed has edited them.
apply_edited() { kubectl kustomize "$OVERLAY" | sed "$1" | apply --filename -; }
apply_image() { apply_edited "s|image: $REGISTRY/balsa:.*|image: $REGISTRY/balsa:$1|"; }
apply_replicas() {
    apply_edited "s/replicas: 3\$/replicas: $1/; s/replicas = 3/replicas = $1/"
    update_files
}
# rolled_out TAG: one command waits until all three servers run that image.
rolled_out() {
    quietly kubectl rollout status "statefulset/${PODS#*=}"
    [ "$(pods | grep -c " True .*:$1\$")" = 3 ] || fail "not all servers run $1: $(pods)"
    step "all servers run balsa:$1"
}
no_image() {
    list pods '{.status.containerStatuses[0].state.waiting.reason}' --selector "$SERVERS" \
        >"$scratch/why"
    [ "$(grep -c 'ImagePull' "$scratch/why")" = "$1" ]
}
# break_pod NAME: the server stays down until its pod is replaced.
break_pod() {
    quietly kubectl set image "pod/$1" "balsa=$REGISTRY/balsa:nowhere"
    eventually "$1 is down" no_image 1
}
# warns POD PATTERN
warns() { quietly kubectl exec "$1" -- balsa status && grep -q "$2" "$scratch/why"; }

# Records the number of ready servers whenever it changes.
watch_readiness() {
    command kubectl get statefulset "${PODS#*=}" --watch \
        --output 'jsonpath={.status.readyReplicas}{"\n"}' >"$scratch/ready" &
    watch=$!
}
check_readiness() {
    kill "$watch"
    counts=$(uniq "$scratch/ready" | paste -sd ' ' -)
    awk '$1 < 2 { exit 1 }' "$scratch/ready" || fail "two servers were not ready at once: $counts"
    grep -qx 2 "$scratch/ready" || fail "no server was restarted"
    step "ready servers over time: $counts"
}
check_no_write_failed() {
    check_writes
    awk '$1 != NR { exit 1 }' "$scratch/acknowledged" ||
        fail "a write has failed: $(client cat /tmp/failed)"
}
# Later cases apply the manifests as they are, and expect no restart.
back_to_the_manifests() {
    apply --kustomize "$OVERLAY"
    quietly kubectl rollout status statefulset/balsa
}

case_rollout() {
    healthy 3
    push_image next
    start_writer rollout
    watch_readiness
    break_pod balsa-0
    apply_image next
    eventually "balsa-2 waits" warns balsa-1 'balsa-2 is told to stop.* waits for balsa-0'
    writer_continues
    rolled_out next
    check_readiness
    check_no_write_failed
}

# roll_during_a_drain COMMAND: `COMMAND TAG` changes the image.
roll_during_a_drain() {
    servers=${PODS#*=}
    push_image drained
    # The writer's machine must stay.
    client_node=$(list pods '{.spec.nodeName}' --selector "$CLIENTS")
    list pods '{.metadata.name} {.spec.nodeName}' --selector "$SERVERS" | grep -v "^$servers-2 " |
        awk -v node="$client_node" '$2 != node { print; exit }' >"$scratch/drained"
    read -r pod node <"$scratch/drained"
    watch_readiness
    quietly kubectl drain "$node" --ignore-daemonsets --delete-emptydir-data
    uid=$(pod_uid "$servers-2")
    "$1" drained
    eventually "$servers-2 waits" warns "$servers-2" "$servers-2 is told to stop.* waits for $pod"
    ! quietly kubectl rollout status "statefulset/$servers" --timeout=70s 2>"$scratch/errors" ||
        fail "the rollout has ended without $pod"
    [ "$(pod_uid "$servers-2")" = "$uid" ] || fail "$servers-2 has stopped"
    writer_continues
    step "the rollout waits for $pod"
    quietly kubectl uncordon "$node"
    rolled_out drained
    check_readiness
}
case_drain() {
    back_to_the_manifests
    healthy 3
    start_writer drain
    roll_during_a_drain apply_image
    back_to_the_manifests
    check_no_write_failed
}

case_undo() {
    back_to_the_manifests
    healthy 3
    pods | head -n 2 >"$scratch/before"
    start_writer undo
    watch_readiness
    apply_image nowhere
    eventually "one pod lacks its image" no_image 1
    ! quietly kubectl rollout status statefulset/balsa --timeout=30s 2>"$scratch/errors" ||
        fail "the rollout of a broken image has ended"
    back_to_the_manifests
    healthy 3
    check_readiness
    pods | head -n 2 | cmp -s "$scratch/before" - || fail "healthy servers were restarted"
    check_no_write_failed
}

case_repair() {
    healthy 3
    client balsa put kept value >/dev/null
    script deleteS.sh
    apply_image nowhere
    eventually "three pods lack their image" no_image 3
    back_to_the_manifests
    healthy 3
    [ "$(client balsa get kept)" = value ] || fail "a value is lost"
    step "three servers without an image are repaired"
    check
}

case_scale() {
    back_to_the_manifests
    healthy 3
    start_writer scale
    for count in 5 3 5 1 3; do
        apply_replicas $count
        healthy $count
        step "$count voters"
    done
    kubectl logs balsa-2 | grep -q 'has moved its old data' || fail "balsa-2 has not joined anew"

    # One apply both shrinks the cluster and changes the image, while a remaining server is down.
    apply_replicas 5
    healthy 5
    push_image smaller
    break_pod balsa-0
    apply_image smaller
    update_files
    healthy 3
    rolled_out smaller
    back_to_the_manifests

    [ "$(list pvc '{.metadata.name}' --selector "$SERVERS" | wc -l)" = 5 ] || fail "a claim is gone"
    kubectl delete pvc data-balsa-3 data-balsa-4 >/dev/null
    check_no_write_failed
}

# Pushes the image of the newest release, and writes its manifests to $scratch/k8s. Without the
# history, this ends the case.
fetch_released() {
    previous=$(cat "$TARGET/previous/path") || fail "make previous builds the release's binary"
    [ -n "$previous" ] || { echo "==> SKIPPED: without the history: the newest release"; exit 0; }
    git archive "$(tail -n 1 .ci/releases | cut -d ' ' -f 1)" k8s | tar -x -C "$scratch"
    .ci/image "$previous" "$REGISTRY/balsa:released"
    docker push --quiet "$REGISTRY/balsa:released" >/dev/null
}
# Runs an open cluster of the newest release, with its manifests. A cluster is open if it has begun
# without TLS.
start_released() {
    fetch_released
    script deleteS.sh --volumes
    kubectl delete secret balsa-tls balsa-tls-ca --ignore-not-found >/dev/null
    kubectl delete role/balsa rolebinding/balsa >/dev/null
    rm -rf "$CHECKOUT/target/tls"
    # A rule that the case `module` has left would lock out the writer of an open cluster.
    sed -i '/^\[\[allow]]$/,/^call = /d' "$CHECKOUT/k8s/base/balsa.toml"
    update_files
    eventually "the client has lost the CA" client test ! -e "$CA"
    sed -Ei 's/^(clients|peers) = "optional"/\1 = "off"/' "$scratch/k8s/base/balsa.toml"
    # The client stays, because the writer runs there.
    kubectl kustomize "$scratch/k8s/base" |
        sed "s|image: balsa:.*|image: $REGISTRY/balsa:released|" |
        kubectl apply --filename - --selector 'app.kubernetes.io/component!=client' >/dev/null 2>&1
    healthy 3
    [ "$(kubectl exec balsa-0 -- balsa -V)" != "balsa $VERSION" ] || fail "balsa-0 is not old"
}
is_upgraded() { quietly client balsa status && ! grep -q 'apply version' "$scratch/why"; }
says_why_it_stops() {
    quietly kubectl describe pod balsa-2 && grep -q 'needs apply version' "$scratch/why"
}

case_released() {
    start_released
    start_writer released
    watch_readiness
    back_to_the_manifests
    [ "$(kubectl exec balsa-0 -- balsa -V)" = "balsa $VERSION" ] || fail "balsa-0 is still old"
    eventually "the upgrade is finished" is_upgraded
    apply_image released
    eventually "the older image stops at one server" says_why_it_stops
    back_to_the_manifests
    check_readiness
    stays_open balsa
    check_no_write_failed
    # Also without its StatefulSet, the data is not new.
    script deleteS.sh
    script start.sh
    stays_open balsa

    page docs/operating/security.md 'Close an open cluster' "$CHECKOUT/target"
    client_is_ready
    eventually "the client's check passes" client_gets_in
    at=$(tail -n 1 "$scratch/acknowledged")
    [ "$(client balsa get "released-$at")" = "$at" ] || fail "a value is lost"
    strangers_see_nothing
}
