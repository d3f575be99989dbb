# shellcheck shell=sh
# shellcheck disable=SC2154 # k8s/tests/kind/cases and k8s/tests/kind/run set these variables
#
# Checks and cases of k8s/tests/kind/cases for what docs/operating/security.md promises.

# The key/value store has no settings. `stranger` looks for this one.
SETTINGS='
[[module]]
name = "etcd"
path = "/usr/local/share/balsa/modules/etcd.wasm"
config = { keep_history_ms = 3600000 }'

# start_stranger POD NAMESPACE ACCOUNT: all pods but `no-token` get a token for Balsa.
start_stranger() {
    mount=
    [ "$1" = no-token ] || mount=', {name: token, mountPath: /token}'
    kubectl --namespace "$2" apply --filename - >/dev/null <<-YAML
	apiVersion: v1
	kind: Pod
	metadata: {name: $1}
	spec:
	  serviceAccountName: $3
	  automountServiceAccountToken: false
	  enableServiceLinks: false
	  terminationGracePeriodSeconds: 0
	  containers:
	    - name: stranger
	      image: $REGISTRY/balsa-client:$VERSION
	      command: [sleep, "86400"]
	      volumeMounts: [{name: tmp, mountPath: /tmp}$mount]
	  volumes:
	    - {name: tmp, emptyDir: {}}
	    - {name: token, projected: {sources: [serviceAccountToken: {audience: balsa, path: token}]}}
	YAML
}
# try_as_stranger POD NAMESPACE ARGUMENTS...
try_as_stranger() {
    stranger=$1
    home=$2
    shift 2
    kubectl --namespace "$home" wait --for=condition=Ready "pod/$stranger" \
        --timeout="${TIMEOUT}s" >/dev/null
    kubectl --namespace "$home" exec --stdin "$stranger" -- sh -s -- "$@" \
        <"$ROOT/k8s/tests/kind/stranger" >"$scratch/why" 2>&1 ||
        fail_with "$scratch/why" "the pod $home/$stranger is not refused"
    kubectl --namespace "$home" delete pod "$stranger" >/dev/null
}

# strangers_are_refused NAME: a pod of another namespace with a token, and a pod of this namespace
# without one. No NetworkPolicy stops them, because this cluster does not enforce any.
strangers_are_refused() {
    cluster=$1
    eventually "all servers require TLS of peers" peers_are required "$cluster"
    space=$(kubectl get pod "$cluster-0" --output 'jsonpath={.metadata.namespace}')
    # The stranger's account has the same name as the client's.
    kubectl apply --filename - >/dev/null <<-YAML
	apiVersion: v1
	kind: Namespace
	metadata: {name: elsewhere}
	---
	apiVersion: v1
	kind: ServiceAccount
	metadata: {name: $cluster, namespace: elsewhere}
	YAML
    start_stranger with-token elsewhere "$cluster"
    start_stranger no-token "$space" "$cluster"
    host=$cluster-0.$cluster-headless.$space.svc.cluster.local
    ca=$(kubectl get secret "$cluster-tls" --output 'jsonpath={.data.ca\.crt}' | base64 --decode)
    try_as_stranger with-token elsewhere "$host" "$ca" /token/token
    try_as_stranger no-token "$space" "$host" "$ca"
    step "strangers can neither read, write nor deploy"
}

# has_settings COMMAND...: `COMMAND balsa` is an operator, who sees an active module's settings.
has_settings() {
    quietly "$@" balsa call etcdserverpb.KV/Range '{"key": "YQ=="}' &&
        quietly "$@" balsa status --output json && grep -q keep_history_ms "$scratch/why"
}
# As strangers_are_refused, while a module has settings.
strangers_see_nothing() {
    add_config "$SETTINGS"
    eventually "an operator sees the settings" has_settings kubectl exec balsa-0 --
    strangers_are_refused balsa
    step "strangers see no settings"
    kubectl apply --kustomize "$OVERLAY" >/dev/null
    update_files
    eventually "the module is dropped" quietly kubectl exec balsa-0 -- balsa module drop etcd --yes
}

# anonymously PATTERN ARGUMENTS...: without TLS and a token, `balsa` fails with this error.
anonymously() {
    pattern=$1
    shift
    refused "$pattern" env -u BALSA_CREDENTIALS balsa "$@"
}
# The kubelet has mounted the current CA in all pods: the check connects to each server.
client_gets_in() { update_files && quietly client balsa check; }

case_secret() {
    healthy 3
    quietly client balsa put kept value
    uid=$(pod_uid balsa-0)
    kubectl delete secret balsa-tls balsa-tls-ca >/dev/null
    rm -rf "$CHECKOUT/target/tls"
    update_files
    eventually "the client has lost the CA" client test ! -e "$CA"
    anonymously 'may not call' get kept || fail_with "$scratch/why" "the cluster is open"
    delete_pod balsa-0
    eventually "balsa-0 creates the Secrets" quietly kubectl get secret balsa-tls balsa-tls-ca
    update_files
    eventually "balsa-0 returns" replaced balsa-0 "$uid"
    eventually "the client's check passes" client_gets_in
    healthy 3
    [ "$(client balsa get kept)" = value ] || fail "a value is lost"
    step "one restart has brought back both Secrets"
    strangers_see_nothing
}

names_the_command() {
    kubectl logs "$1" >"$scratch/why" && grep -q 'balsa cert secret --namespace site' "$scratch/why"
}
case_role() {
    use_site
    trap '[ $? = 0 ] || dump || true; LIMIT=$TIMEOUT; lose_site' EXIT
    kubectl create namespace site >/dev/null
    kubectl create rolebinding developer --clusterrole edit --user developer >/dev/null
    eventually "the developer may deploy" \
        quietly kubectl --as developer auth can-i create statefulsets
    ! kubectl --as developer apply --kustomize "$OVERLAY" >"$scratch/log" 2>&1 ||
        fail "the developer may create Roles"
    grep -q 'roles.* is forbidden' "$scratch/log" || fail_with "$scratch/log" "another error"
    for pod in balsa-0 balsa-1 balsa-2; do
        eventually "$pod names the command" names_the_command $pod
    done
    ! pods | grep -q ' True ' || fail "a server is ready without certificates"
    step "without the Role, the servers wait and name the command"

    (cd "$scratch" && balsa cert secret --namespace site 2>"$scratch/log") |
        kubectl --as developer apply --filename - >/dev/null
    update_files
    healthy 3
    client_is_ready
    quietly client balsa put a b
    strangers_are_refused balsa
}

# The public rule, and that of docs/operating/backups.md.
add_rules() {
    add_config "$(rule '*' kvstore.v1.KvStore/Get
        block docs/operating/backups.md 'Every night' toml)"
    quietly client balsa put public value
    for name in balsa-0 balsa-1 balsa-2; do
        eventually "anyone may get from $name" quietly client env -u BALSA_CREDENTIALS \
            balsa --endpoints "$name.balsa-headless:6000" get public
    done
}
remove_rules() {
    kubectl apply --kustomize "$OVERLAY" >/dev/null
    update_files
    eventually "no method is public" anonymously 'may not call' get public
}
is_audited() { kubectl exec balsa-0 -- balsa audit | grep "$1 .*KvStore/Put" >"$scratch/why"; }
backup_as() {
    scheduled_backup
    kubectl logs --selector "$SERVERS,$PODS" --tail=-1 | grep -q "\"$1\".*\"Backup\"" ||
        fail "$1 has made no backup"
}

case_rules() {
    healthy 3
    client_is_ready
    quietly client balsa put token a
    eventually "the client's account is in the log" is_audited serviceaccount:balsa
    step "balsa audit: $(tail -n 1 "$scratch/why")"

    add_rules
    anonymously 'may not call' put public other || fail_with "$scratch/why" "anyone may put"
    step "one rule makes one method public"
    backup_as serviceaccount:balsa-backup
    renew_certificates
    page docs/operating/backups.md 'A certificate for the CronJob' "$CHECKOUT/target"
    config | sed 's/serviceaccount:balsa-backup/cert:backup/' | write_config
    backup_as cert:backup
    kubectl delete secret balsa-backup-tls >/dev/null
    refused 'may not call' balsa backup /tmp/b || fail_with "$scratch/why" "the client may operate"
    # Rules add to what the namespace's accounts may do.
    quietly client balsa put token b

    remove_rules
    quietly client balsa put token c
    strangers_are_refused balsa
}
