# shellcheck shell=sh
# shellcheck disable=SC2153,SC2154 # k8s/tests/kind/cases sets these variables
#
# Cases of k8s/tests/kind/cases for the packaged Helm chart, as the manual describes.

# try_upgrade OPTIONS...: of the release $release. Helm's output is in $scratch/why.
try_upgrade() {
    limited helm upgrade "$release" "$chart" --reuse-values --timeout "${TIMEOUT}s" "$@" \
        >"$scratch/why" 2>&1
}
upgrade() { try_upgrade "$@" || fail_with "$scratch/why" "helm upgrade $* fails"; }

# install_release NAME OPTIONS...
install_release() {
    release=$1
    shift
    chart=$(k8s/helm/package "$scratch")
    upgrade --install --wait --set "image.repository=$REGISTRY/balsa" \
        --set "client.image.repository=$REGISTRY/balsa-client" "$@"
    step "the release $release is installed"
}

case_adopt() {
    healthy 3
    old=$(cluster_id)
    install_release balsa --take-ownership --force-conflicts --set config=node.drain_wait_ms=1000
    [ "$(pods | grep -c " $REGISTRY/balsa:$VERSION\$")" = 3 ] || fail "a server has its old image"
    [ "$(cluster_id)" = "$old" ] || fail "the cluster id has changed"
    check
}

set_image() { upgrade --set-string "image.tag=$1"; }
case_upgrade() {
    fetch_released
    release=old
    PODS=app.kubernetes.io/name=old-balsa
    SERVERS=$SERVERS,$PODS
    # The other cluster's client, which no upgrade restarts.
    client() {
        kubectl exec deploy/balsa-client -- \
            env -u BALSA_CREDENTIALS BALSA_ENDPOINTS=old-balsa:6000 "$@"
    }
    chart=$("$scratch/k8s/helm/package" "$scratch")
    # The other cluster's client lacks this cluster's CA.
    printf '%s\n' '[tls]' 'clients = "off"' 'peers = "off"' >"$scratch/old.toml"
    upgrade --install --wait --set-file "config=$scratch/old.toml" --set tls.provision=false \
        --set "image.repository=$REGISTRY/balsa,image.tag=released,client.enabled=false"
    start_writer upgrade
    watch_readiness
    chart=$(k8s/helm/package "$scratch")
    set_image "$VERSION"
    rolled_out "$VERSION"
    eventually "the upgrade is finished" is_upgraded
    check_readiness
    roll_during_a_drain set_image
    check_no_write_failed

    quietly kubectl delete statefulset old-balsa --cascade=foreground
    set_image nowhere
    eventually "three pods lack their image" no_image 3
    set_image "$VERSION"
    rolled_out "$VERSION"
    [ "$(client balsa get upgrade-1)" = 1 ] || fail "a value is lost"
    limited helm uninstall old --wait --cascade foreground >/dev/null
}

case_helm() {
    PODS=app.kubernetes.io/name=shop-balsa
    SERVERS=$SERVERS,$PODS
    client() { kubectl exec deploy/shop-balsa-client -- "$@"; }
    install_with_tls
    start_writer helm
    change_modules
    change_large_module
    change_image
    go_back
    change_replicas
    check_no_write_failed
    [ -z "$(kubectl exec balsa-0 -- balsa list helm-)" ] || fail "the other cluster has these keys"
    limited helm uninstall shop --wait --cascade foreground >/dev/null
    [ "$(list pvc '{.metadata.name}' --selector "$SERVERS" | wc -l)" = 5 ] ||
        fail "helm uninstall does not keep the volumes"
}

install_with_tls() {
    tls=$scratch/shop
    balsa cert create "$tls" --cluster shop-balsa \
        --name shop-balsa.default.svc.cluster.local \
        --name '*.shop-balsa-headless.default.svc.cluster.local' >"$scratch/log" 2>&1 ||
        fail_with "$scratch/log" "balsa cert create fails"
    kubectl create secret generic shop-balsa-tls \
        --from-file "$tls/ca.crt,$tls/tls.crt,$tls/tls.key" >/dev/null
    printf '%s\n' 'node.drain_wait_ms = 4000' '[tls]' 'clients = "required"' 'peers = "required"' \
        >"$scratch/shop.toml"
    # With such a user as OpenShift assigns.
    install_release shop --set-file "config=$scratch/shop.toml" --set ipv6=true \
        --set commonLabels.team=shop --set-json \
        'podSecurityContext={"runAsUser": 1000660000, "runAsGroup": 0, "fsGroup": 1000660000}'
    anonymously "requires TLS" get a || fail_with "$scratch/why" "no TLS"
    strangers_are_refused shop-balsa
}

# shop_has COUNT PATTERN: so many members match in `balsa status`.
shop_has() {
    client balsa status >"$scratch/why" &&
        [ "$(grep -cE "^shop-balsa-[0-9] .*$2" "$scratch/why")" = "$1" ]
}
# shop_runs FILE
shop_runs() {
    update_files
    hash=$(balsa module inspect "$1" | grep -oE '[0-9a-f]{64}' | head -n 1 | cut -c 1-8)
    eventually "all nodes run $1" shop_has 3 "${hash:?}"
    step "all nodes run $hash"
}

change_modules() {
    pods >"$scratch/before"
    # The largest release: beside the key/value store, 279 KiB that Helm cannot compress.
    { printf '\000asm'; head -c $((279 * 1024)) /dev/urandom; } | base64 >"$scratch/noise.b64"
    upgrade --set-file "modules.noise=$scratch/noise.b64"
    size=$(kubectl get secret sh.helm.release.v1.shop.v2 --output 'jsonpath={.data.release}' |
        base64 --decode | wc -c)
    step "the largest release has $size of 1048576 bytes"
    { cat k8s/base/kvstore.wasm; printf '\000\005\004test'; } >"$scratch/next.wasm"
    base64 <"$scratch/next.wasm" >"$scratch/next.b64"
    upgrade --set modules.noise= --set-file "modules.kvstore-wasm=$scratch/next.b64"
    shop_runs "$scratch/next.wasm"
    limited helm rollback shop 1 >/dev/null
    shop_runs k8s/base/kvstore.wasm
    limited helm rollback shop 3 >/dev/null
    # From the values that Helm has stored.
    upgrade
    shop_runs "$scratch/next.wasm"
    pods | cmp -s "$scratch/before" - || fail "pods were restarted"
}

# The manual's way for a module that no release can hold.
change_large_module() {
    cp "$scratch/shop.toml" "$scratch/large.toml"
    block docs/operating/kubernetes.md 'Large modules' yaml |
        sed '1d; s/^  //; s/"basket"/"booking"/' >>"$scratch/large.toml"
    upgrade --set-file "config=$scratch/large.toml"
    block docs/operating/kubernetes.md 'Large modules' sh |
        sed 's/ balsa-/ shop-balsa-/' >"$scratch/steps"
    build_booking
    for version in first next; do
        zstd -19 <"$CHECKOUT/basket.wasm" >"$scratch/basket.wasm.zst"
        (cd "$scratch" && promptly limited sh -e steps) >"$scratch/log" 2>&1 ||
            fail_with "$scratch/log" "the $version version of the large module fails"
        shop_runs "$CHECKOUT/basket.wasm"
        printf '\000\005\004test' >>"$CHECKOUT/basket.wasm"
    done
    # Later steps restart servers, which need not compile it.
    upgrade --set-file "config=$scratch/shop.toml"
    update_files
}

# The client keeps its image, because the writer runs there.
change_image() {
    push_image helm
    watch_readiness
    break_pod shop-balsa-0
    upgrade --set-string "image.tag=helm,client.image.tag=$VERSION"
    rolled_out helm
    check_readiness
}

upgrade_to_a_bad_image() {
    ! try_upgrade --set-string image.tag=nowhere --wait --timeout 10s ||
        fail "a bad image is accepted"
    eventually "one pod lacks its image" no_image 1
}
go_back() {
    pods | head -n 2 >"$scratch/before"
    good=$(helm get metadata shop | sed -n 's/^REVISION: //p')
    upgrade_to_a_bad_image
    limited helm rollback shop "$good" >"$scratch/why" 2>&1 ||
        fail_with "$scratch/why" "helm rollback fails"
    rolled_out helm
    upgrade_to_a_bad_image
    upgrade --set-string image.tag=helm
    rolled_out helm
    pods | head -n 2 | cmp -s "$scratch/before" - || fail "healthy servers were restarted"
    step "a rollback and an upgrade have each taken back a bad image"
}

has_pods() { [ "$(pods | wc -l)" = "$1" ]; }
change_replicas() {
    for count in 5 3 5; do
        upgrade --set replicas=$count
        update_files
        eventually "there are $count pods" has_pods $count
        eventually "$count members are voters" shop_has $count ' (leader|follower) '
        eventually "there are no other members" shop_has $count ''
        step "$count voters"
    done
}
