# shellcheck shell=sh
# shellcheck disable=SC2154 # k8s/tests/kind/cases and k8s/tests/kind/run set these variables
#
# The case that follows docs/operating/kubernetes.md, in the namespace
# `site`. The writer runs in the client of `default`, and the bucket in a container beside kind.

# Makes `site` the namespace of this case.
use_site() {
    cp "$KUBECONFIG" "$scratch/kubeconfig"
    export KUBECONFIG="$scratch/kubeconfig"
    kubectl config set-context --current --namespace site >/dev/null
}
end_archive() {
    [ "$1" = 0 ] || dump || true
    # shellcheck disable=SC2034 # for k8s/tests/kind/cases
    LIMIT=$TIMEOUT
    cp "$scratch/balsa.toml" "$CHECKOUT/k8s/base/"
    lose_site
    quietly docker rm -f bucket
}

case_archive() {
    use_site
    cp "$CHECKOUT/k8s/base/balsa.toml" "$scratch/"
    trap 'end_archive $?' EXIT
    # The writer must outlast the namespace. The chart reads this file too.
    rule serviceaccount:default/balsa '*' >>"$CHECKOUT/k8s/base/balsa.toml"
    start_bucket
    rm -f "$CHECKOUT/archive.key"
    page docs/operating/kubernetes.md 'The key'
    restore_with_kustomize
    restore_with_helm
    restore_after_an_empty_cluster
}

start_bucket() {
    printf '%s\n' AWS_ACCESS_KEY_ID=balsa AWS_SECRET_ACCESS_KEY=only-for-tests \
        >"$CHECKOUT/bucket.env"
    docker run --detach --name bucket --network kind --cap-add NET_ADMIN --tmpfs /tmp \
        --env-file "$CHECKOUT/bucket.env" --volume "$ROOT/target/tools/seaweedfs/bin:/opt:ro" \
        --entrypoint /opt/weed "$KIND_NODE_IMAGE" server -dir /tmp -ip 127.0.0.1 \
        -master.volumeSizeLimitMB 64 -master.telemetry=false -master.peers none \
        -volume.max 32 -volume.minFreeSpace 0 -s3 -s3.ip.bind 0.0.0.0 >/dev/null
    # This cluster does not translate the addresses of its pods.
    list nodes \
        'route add {.spec.podCIDR} via {.status.addresses[?(@.type=="InternalIP")].address}' |
        docker exec --interactive bucket ip -batch -
    address=$(docker inspect --format '{{.NetworkSettings.Networks.kind.IPAddress}}' bucket)
    printf '%s\n' "AWS_ENDPOINT_URL=http://$address:8333" AWS_REGION=us-east-1 \
        AWS_METADATA_ENDPOINT=http://127.0.0.1:1 >>"$CHECKOUT/bucket.env"
    eventually "the bucket is created" quietly curl --fail --silent --show-error --noproxy '*' \
        --max-time 30 --aws-sigv4 aws:amz:us-east-1:s3 --user balsa:only-for-tests \
        --request PUT "http://$address:8333/backups"
}

new_site() {
    kubectl create namespace site >/dev/null
    page docs/operating/kubernetes.md 'Credentials'
}
# This cluster retains volumes, so their files are deleted here.
lose_site() {
    kubectl delete namespace site --ignore-not-found >/dev/null
    volumes=$(list pv '{.metadata.name} {.spec.claimRef.namespace}' | sed -n 's/ site$//p')
    for volume in $volumes; do
        docker exec "${volume%-*}" find "/var/local/${volume##*-}" -mindepth 1 -delete
        kubectl patch pv "$volume" --type json \
            --patch '[{"op": "remove", "path": "/spec/claimRef"}]' >/dev/null
    done
    step "the namespace and its volumes are deleted"
}

is_restorable() {
    kubectl exec balsa-0 -- balsa status --output json >"$scratch/why" &&
        grep -qE '"restorable_ms": ?"?[1-9]' "$scratch/why"
}
# outside COMMAND...: in the client of `default`, with its token and the CA of `site`.
outside() {
    kubectl --namespace default exec deploy/balsa-client -- \
        env BALSA_ENDPOINTS=balsa.site.svc.cluster.local.:6000 BALSA_CA=/tmp/site.crt "$@"
}
site_is_ready() {
    healthy 3
    client_is_ready
}
# write_with_times NAME: puts keys until the servers are gone. $scratch/NAME has each acknowledged
# one, with the time. Returns when it has written for twice as long as a restore may lose.
write_with_times() {
    eventually "the archive can be restored" is_restorable
    kubectl get secret balsa-tls --output 'jsonpath={.data.ca\.crt}' | base64 --decode |
        kubectl --namespace default exec --stdin deploy/balsa-client -- sh -c 'cat >/tmp/site.crt'
    eventually "the writer may call" quietly outside balsa list "$1-"
    # shellcheck disable=SC2016 # for the shell in the pod
    outside sh -c 'at=1
        while balsa --timeout 15s put "$1-$at" $at >/dev/null 2>&1; do
            echo "$1-$at $at"; at=$((at + 1)); sleep 0.1
        done' writer "$1" |
        while read -r line; do echo "$line $(date +%s.%N)"; done >"$scratch/$1" &
    writer=$!
    # shellcheck disable=SC2016 # for awk
    eventually "the writer has written for 20 s" \
        awk 'NR == 1 { first = $3 } { last = $3 } END { exit last - first < 20 }' "$scratch/$1"
    kill -0 $writer || fail "the writer has ended early"
}
# check_loss NAME TIME: all is there that was acknowledged more than 10 s before that time.
check_loss() {
    client balsa list "$1-" >"$scratch/stored"
    loss=$(awk -v end="$2" 'FILENAME == ARGV[1] { stored[$1] = $2; next }
        stored[$1] != $2 && end - $3 > loss { loss = end - $3 }
        END { printf "%.1f", loss; exit (loss > 10) }' "$scratch/stored" "$scratch/$1") ||
        fail "the last $loss s of $1 are lost"
    step "$(wc -l <"$scratch/stored") keys of $1 are restored, and the last $loss s are lost"
}

restore_with_kustomize() {
    sed -i 's|- ../../base|- ../kind|' "$CHECKOUT/k8s/overlays/archive/kustomization.yaml"
    new_site
    page docs/operating/kubernetes.md 'Archive with kustomize'
    write_with_times sudden
    # Servers that are asked to stop would archive the rest. In a disaster they cannot.
    docker exec bucket iptables --append INPUT --in-interface eth0 --jump DROP
    cut=$(date +%s.%N)
    lose_site
    wait "$writer"
    docker exec bucket iptables --flush INPUT
    new_site
    page docs/operating/kubernetes.md 'Restore with kustomize'
    site_is_ready
    check_loss sudden "$cut"
    strangers_are_refused balsa
}

restore_with_helm() {
    {
        block docs/operating/kubernetes.md 'Archive with Helm' yaml |
            sed "s/age1\.\.\./$(age-keygen -y "$CHECKOUT/archive.key")/"
        echo "image: {repository: '$REGISTRY/balsa'}"
        echo "client: {image: {repository: '$REGISTRY/balsa-client'}}"
    } >"$CHECKOUT/values.yaml"
    client balsa put point before >/dev/null
    point=$(date -u +%FT%T.%3NZ)
    write_with_times orderly
    client balsa put point after >/dev/null
    lose_site
    wait "$writer"
    new_site
    page docs/operating/kubernetes.md 'Restore with Helm'
    site_is_ready
    check_loss sudden "$cut"
    check_loss orderly "$(awk 'END { print $3 }' "$scratch/orderly")"
}

waits_beside_the_archive() {
    kubectl logs balsa-0 >"$scratch/why" && grep -q 'balsa begin-anew' "$scratch/why"
}
restore_after_an_empty_cluster() {
    page docs/operating/kubernetes.md 'If servers or volumes are left'
    # The manual's command would wait for ready servers.
    limited helm upgrade balsa "$CHECKOUT/k8s/helm/balsa" --values "$CHECKOUT/values.yaml" \
        >/dev/null
    eventually "the empty servers wait" waits_beside_the_archive
    page docs/operating/kubernetes.md 'Begin anew'
    site_is_ready
    client balsa list point >"$scratch/stored"
    [ ! -s "$scratch/stored" ] || fail "empty volumes have caused a restore"
    eventually "the empty cluster has an archive" is_restorable
    page docs/operating/kubernetes.md 'If servers or volumes are left'

    ! (page docs/operating/kubernetes.md 'Restore with Helm') >/dev/null ||
        fail "the Job has chosen between two clusters"
    kubectl logs job/balsa-restore >"$scratch/log"
    grep -q 'several clusters' "$scratch/log" ||
        fail_with "$scratch/log" "the Job has another error"
    ! (page docs/operating/kubernetes.md 'Archive with Helm') >/dev/null ||
        fail "Helm starts servers after a restore that has failed"
    grep -q 'has not succeeded' "$scratch/log" || fail_with "$scratch/log" "Helm has another error"
    step "the Job refuses to choose a cluster, and Helm refuses to start the servers"

    kubectl delete job,secret balsa-restore >/dev/null
    echo "restore: {until: '$point'}" >>"$CHECKOUT/values.yaml"
    page docs/operating/kubernetes.md 'Restore with Helm'
    site_is_ready
    [ "$(client balsa get point)" = before ] || fail "this is not the state of $point"
    check
}
