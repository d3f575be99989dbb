# shellcheck shell=sh disable=SC2154 # variables of `cases`
# The case of docs/operating/recovery.md, for `cases`.
#
# This cluster has no CSI driver. A snapshot is a copy of a volume's directory, and a restore is a
# new claim for a new PersistentVolume with that directory. The file `origin` is linked instead of
# copied, and so keeps its inode and birth time as in a snapshot of a disk. Only the claim then
# shows the restore.

of_pod() { kubectl get pod "$1" --output "jsonpath=$2"; }
volume_of() { kubectl get pvc "data-$1" --output 'jsonpath={.spec.volumeName}'; }

# signal_server POD SIGNAL: sends it from the pod's Kubernetes node.
signal_server() {
    container=$(of_pod "$1" '{.status.containerStatuses[0].containerID}')
    docker exec "$(of_pod "$1" '{.spec.nodeName}')" \
        ctr --namespace k8s.io tasks kill --signal "$2" "${container#*://}"
}

# take_snapshot POD NAME: of the running server, which pauses meanwhile.
take_snapshot() {
    node=$(of_pod "$1" '{.spec.nodeName}')
    echo "$node" >"$scratch/$2.node"
    from=$(kubectl get pv "$(volume_of "$1")" --output 'jsonpath={.spec.local.path}')
    signal_server "$1" SIGSTOP
    docker exec "$node" cp -a "$from" "/var/local/$2"
    docker exec "$node" ln -f "$from/data/origin" "/var/local/$2/data/origin"
    signal_server "$1" SIGCONT
}

# restore_snapshot POD NAME: the pod's next claim gets this snapshot.
restore_snapshot() {
    kubectl apply --filename - >/dev/null <<-YAML
	apiVersion: v1
	kind: PersistentVolume
	metadata: {name: $2}
	spec:
	  capacity: {storage: 10Gi}
	  accessModes: [ReadWriteOnce]
	  storageClassName: standard
	  claimRef: {namespace: default, name: data-$1}
	  local: {path: /var/local/$2}
	  nodeAffinity:
	    required:
	      nodeSelectorTerms:
	        - matchExpressions:
	            - {key: kubernetes.io/hostname, operator: In, values: [$(cat "$scratch/$2.node")]}
	YAML
    kubectl delete pvc "data-$1" --wait=false >/dev/null
}

has_restarted() { [ "$(of_pod "$1" '{.status.containerStatuses[0].restartCount}')" != 0 ]; }
waits_for_recovery() { kubectl logs "$1" | grep -q 'balsa recover --all'; }
member_ids() { members | cut -d ' ' -f 1,2 | sort; }
has_no_claims() { [ -z "$(list pvc '{.metadata.name}' --selector "$SERVERS,$PODS")" ]; }

case_snapshots() {
    healthy 3
    member_ids >"$scratch/before"

    signal_server balsa-0 SIGKILL
    eventually "balsa-0 restarts" has_restarted balsa-0
    healthy 3
    member_ids | cmp -s "$scratch/before" - || fail "a restart was taken for a restore"
    step "servers that read their claims keep their ids, also after a crash"

    restore_one_volume
    restore_all_volumes
}

restore_one_volume() {
    start_writer snapshots
    old=$(id_of balsa-1)
    claim=$(claim_uid)
    take_snapshot balsa-1 one-1
    writer_continues

    restore_snapshot balsa-1 one-1
    delete_pod balsa-1
    eventually "balsa-1 has a new claim" new_claim "$claim"
    eventually "balsa-1 has a new id, and three members are voters" new_member "$old"
    healthy 3
    [ "$(volume_of balsa-1)" = one-1 ] || fail "balsa-1 does not run on the snapshot"
    kubectl logs balsa-1 | grep -q 'joins as a new member' || fail "balsa-1 does not say why"
    step "balsa-1 was restored, and is a voter with id $(id_of balsa-1) instead of $old"
    check_writes
}

restore_all_volumes() {
    old=$(cluster_id)
    for pod in balsa-0 balsa-2 balsa-1; do
        # A read returns only when this server has the write.
        client balsa --timeout 60s put "before-$pod" value >/dev/null
        quietly kubectl exec $pod -- balsa --timeout 60s get "before-$pod"
        take_snapshot $pod "all-$pod"
    done
    client balsa --timeout 60s put after-all value >/dev/null

    stop_servers
    for pod in balsa-0 balsa-1 balsa-2; do restore_snapshot $pod "all-$pod"; done
    eventually "the old claims are gone" has_no_claims
    kubectl scale statefulset balsa --replicas=3 >/dev/null
    for pod in balsa-0 balsa-1 balsa-2; do
        eventually "$pod waits for an operator" waits_for_recovery $pod
        eventually "$pod answers" quietly kubectl exec $pod -- balsa health --live
    done
    ! pods | grep -q ' True ' || fail "a restored server is ready"
    step "all three volumes were restored, and their servers wait"

    kubectl exec balsa-0 -- balsa recover --all --yes >"$scratch/log" 2>&1 ||
        fail_with "$scratch/log" "balsa recover --all fails"
    grep -q 'continues from the log of balsa-1' "$scratch/log" ||
        fail_with "$scratch/log" "the newest snapshot was not chosen"
    start_servers "$old"
    [ "$(client balsa get before-balsa-1)" = value ] || fail "a value of the snapshot is lost"
    [ -z "$(client balsa list after-all)" ] || fail "there is a value from after the snapshots"
    strangers_are_refused balsa
    check
}
