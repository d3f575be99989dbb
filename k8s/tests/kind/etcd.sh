# shellcheck shell=sh
# shellcheck disable=SC2154 # k8s/tests/kind/cases and k8s/tests/kind/run set these variables
#
# A case with a kind cluster of its own. Its etcd is the store: three containers
# of Balsa, set up as docs/operating/etcd.md describes. Its pods are those of k8s/overlays/etcd.

STORE="store-0 store-1 store-2"
store=$scratch/store

certify_store() {
    cat >"$store/kubeadm.yaml" <<-YAML
	apiVersion: kubeadm.k8s.io/v1beta4
	kind: ClusterConfiguration
	kubernetesVersion: v$(sed -n 's/^VERSION=//p' k8s/tests/kind/node-image)
	certificatesDir: /store/pki
	etcd: {local: {serverCertSANs: [store-0, store-1, store-2]}}
	YAML
    for name in etcd-ca etcd-server apiserver-etcd-client; do
        docker run --rm --volume "$store:/store" --entrypoint kubeadm "$KIND_NODE_IMAGE" \
            init phase certs $name --config /store/kubeadm.yaml >"$scratch/log" 2>&1 ||
            fail_with "$scratch/log" "kubeadm creates no certificate $name"
    done
    (cd "$store" && balsa cert create) >/dev/null
}

# etcd_page LANGUAGE: that block of the steps for kubeadm, with the names of the store.
etcd_page() {
    sed -n '/^## kubeadm/,/^## k3s/p' docs/operating/etcd.md | sed -n "/^\`\`\`$1/,/^\`\`\`/p" |
        sed '/^```/d; s/a\.example\.com/store-0/; s/b\.example\.com/store-1/
            s/c\.example\.com/store-2/; s|/usr/share|/usr/local/share|'
}

start_store() {
    build . --tag store --binary "$BINARY"
    etcd_page toml >"$store/balsa.toml"
    cp -r "$store/pki/etcd" "$store/"
    chown -R 65532 "$store/etcd" "$store/tls"
    docker network inspect kind >/dev/null 2>&1 || docker network create kind >/dev/null
    for node in $STORE; do
        docker run --detach --name "$node" --network kind --volume "$store:/etc/balsa:ro" \
            --env BALSA_NODE__NAME="balsa-${node#store-}" balsa:store >/dev/null
    done
    store_is_ready
}
store_is_ready() {
    for node in $STORE; do
        eventually "$node is ready" quietly docker exec "$node" balsa health
    done
}
# Sets `leader` to its container.
find_store_leader() {
    leader=$(docker exec store-0 balsa status | sed -n 's/^balsa-\(.\) .* leader .*/store-\1/p')
    [ -n "$leader" ]
}
remove_store() {
    for node in $STORE; do
        [ "$1" = 0 ] || docker logs --tail 30 "$node" 2>&1 | sed "s/^/  $node | /"
        docker rm --force "$node" >/dev/null
    done
}

# start.sh then adds the registry.
create_cluster_on_store() {
    cat >"$scratch/kind.yaml" <<-YAML
	kind: Cluster
	apiVersion: kind.x-k8s.io/v1alpha4
	nodes:
	  - role: control-plane
	    extraMounts: [{hostPath: "$store/pki", containerPath: /etc/kubernetes/pki}]
	  - role: worker
	containerdConfigPatches:
	  - |-
	    [plugins."io.containerd.grpc.v1.cri".registry]
	      config_path = "/etc/containerd/certs.d"
	kubeadmConfigPatches:
	  - |
	$(etcd_page yaml | sed '/^apiVersion/d; s/^/    /')
	YAML
    limited kind create cluster --name balsa --image "$KIND_NODE_IMAGE" --retain \
        --config "$scratch/kind.yaml" >"$scratch/log" 2>&1 ||
        fail_with "$scratch/log" "kind creates no cluster"
    docker exec balsa-control-plane test ! -e /etc/kubernetes/manifests/etcd.yaml ||
        fail "the cluster has an etcd of its own"
}

# kind skips these checks. Most others fail, because the cluster runs already.
check_preflight() {
    docker exec balsa-control-plane kubeadm init phase preflight --config /kind/kubeadm.conf \
        --dry-run --ignore-preflight-errors all --v 1 >"$scratch/log" 2>&1 || true
    if ! grep -q 'external etcd version' "$scratch/log" || grep -q ExternalEtcd "$scratch/log"; then
        fail_with "$scratch/log" "kubeadm does not accept the store"
    fi
}

# Creates ConfigMaps until it is stopped, and prints those that were acknowledged.
create_objects() {
    at=0
    until [ -e "$store/stop" ]; do
        at=$((at + 1))
        kubectl create configmap "written-$at" --output name 2>>"$store/failed" || true
        sleep 0.2
    done
}
has_lines() { [ "$(wc -l <"$1")" -ge "$2" ]; }
objects_are_created() {
    count=$(wc -l <"$store/created")
    eventually "objects are created" has_lines "$store/created" $((count + 5))
}
has_all_objects() { ! grep -vxFf "$1" "$store/created" >"$scratch/why"; }

case_etcd() {
    [ -e "${BINARY%/*}/etcd.wasm" ] || fail "no etcd.wasm is beside the binary: make static-etcd"
    script close_cl.sh
    mkdir -m 755 "$store"
    trap 'status=$?; touch "$store/stop"; remove_store $status' EXIT
    certify_store
    start_store
    step "three nodes serve the module etcd with kubeadm's certificates"
    create_cluster_on_store
    step "kubeadm has created a cluster without etcd"

    script start.sh --binary "$BINARY" --overlay "$CHECKOUT/k8s/overlays/etcd"
    healthy 3
    client balsa call etcdserverpb.KV/Put '{"key": "a2V5", "value": "a2VwdA=="}' >/dev/null
    step "the pods of overlays/etcd run, and serve etcd's API too"

    : >"$store/created"
    # It ends with the cluster.
    command kubectl get configmaps --watch --output name >"$store/watched" 2>&1 &
    create_objects >>"$store/created" &
    writer=$!
    for pod in balsa-0 balsa-1; do
        objects_are_created
        uid=$(pod_uid $pod)
        eventually "the store has a leader" find_store_leader
        docker kill "$leader" >/dev/null
        step "$leader, the leader of the store, is killed"
        objects_are_created
        delete_pod $pod
        eventually "$pod is replaced" replaced $pod "$uid"
        step "without it, Kubernetes replaces the pod $pod"
        docker start "$leader" >/dev/null
        store_is_ready
    done
    objects_are_created
    touch "$store/stop"
    wait $writer

    kubectl get configmaps --output name >"$store/listed"
    has_all_objects "$store/listed" || fail_with "$scratch/why" "these objects are lost"
    eventually "one watch has seen all objects" has_all_objects "$store/watched"
    step "$(wc -l <"$store/created") acknowledged objects, all listed and watched;" \
        "$(wc -l <"$store/failed") calls failed"
    client balsa call etcdserverpb.KV/Range '{"key": "a2V5"}' | grep -q a2VwdA== ||
        fail "the pods have lost their value"
    check_preflight
    step "kubeadm's checks accept the store"
    script close_cl.sh
}
