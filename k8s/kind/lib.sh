# shellcheck shell=sh
# shellcheck disable=SC2034 # variables for the scripts that include this file
#
# Options and functions of the scripts in this directory. --help prints a script's first comment.
set -eu

KUBECTL=${KUBECTL:-kubectl}
KIND=${KIND:-kind}
DOCKER=${DOCKER:-docker}

here=$(cd "$(dirname "$0")" && pwd)
root=$(cd "$here/../.." && pwd)

# The kind cluster, and the registry for its nodes.
cluster=balsa
registry=balsa-registry
registry_port=5001
# An overlay that start.sh writes, with the images that it has pushed.
deployed=$root/target/kind

servers=app.kubernetes.io/name=balsa,app.kubernetes.io/component=server
clients=app.kubernetes.io/name=balsa,app.kubernetes.io/component=client

say() { printf '==> %s\n' "$*"; }
fail() { printf 'error: %s\n' "$*" >&2; exit 1; }

# --- Options --------------------------------------------------------------------------------------

# Not kubectl's current context, because the scripts delete things.
context=kind-$cluster
namespace=
overlay=
# For one step.
timeout=180
timeout_given=

usage() {
    sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0"
    cat <<-TEXT

	Options of all these scripts:
	  -n, --namespace NAME  namespace of balsa [default: that of the context]
	      --context NAME    context of the cluster [default: $context]
	      --current-context kubectl's current context
	  -k, --overlay DIR     manifests [default: those of start.sh, or k8s/overlays/kind]
	      --timeout SECONDS limit for each step [default: $timeout]
	  -h, --help

	KUBECTL, KIND and DOCKER name other commands.
	TEXT
}
wrong() { printf 'error: %s; see --help\n' "$*" >&2; exit 2; }

# Sets `value` to that of option $1.
take_value() {
    [ $# -ge 2 ] || wrong "$1 needs a value"
    value=$2
    taken=2
}

# Takes a script's own option, or returns 1. Scripts with options define it.
own_option() { return 1; }

take_options() {
    while [ $# -gt 0 ]; do
        taken=1
        case $1 in
            -h | --help) usage; exit ;;
            -n | --namespace) take_value "$@"; namespace=$value ;;
            --context) take_value "$@"; context=$value ;;
            --current-context) context= ;;
            -k | --overlay) take_value "$@"; overlay=$value ;;
            --timeout) take_value "$@"; timeout=$value timeout_given=1 ;;
            *) own_option "$@" || wrong "unknown argument $1" ;;
        esac
        shift $taken
    done
    case $timeout in
        '' | *[!0-9]*) wrong "--timeout $timeout is not a number" ;;
    esac
}

# --- Programs -------------------------------------------------------------------------------------

kube() {
    $KUBECTL ${context:+--context "$context"} ${namespace:+--namespace "$namespace"} "$@"
}

# need COMMAND PAGE: PAGE describes how to install it.
need() { command -v "${1%% *}" >/dev/null || fail "${1%% *} is missing; see $2"; }
need_kubectl() { need "$KUBECTL" https://kubernetes.io/docs/tasks/tools; }
need_kind() { need "$KIND" https://kind.sigs.k8s.io; }
need_docker() {
    need "$DOCKER" https://docs.docker.com/engine/install
    $DOCKER info >/dev/null 2>&1 ||
        fail "Docker's engine does not answer; start it, or set DOCKER_HOST"
}
need_cluster() {
    need_kubectl
    limit=--request-timeout=10s
    # With this option, kubectl would not use the ServiceAccount of a pod.
    [ -z "${KUBERNETES_SERVICE_HOST:-}" ] || limit=
    kube get --raw /readyz ${limit:+"$limit"} >/dev/null ||
        fail "no cluster answers${context:+ in context $context}; k8s/kind/start.sh creates one"
}

# --- Manifests ------------------------------------------------------------------------------------

# Sets `overlay`, and `manifests` to its text.
read_overlay() {
    if [ -z "$overlay" ]; then
        # Other clusters cannot pull from the registry on localhost.
        [ "$context" = "kind-$cluster" ] ||
            wrong "other clusters than kind's need --overlay, for example --overlay k8s/base"
        overlay=$deployed
        [ -e "$overlay/kustomization.yaml" ] || overlay=$root/k8s/overlays/kind
    fi
    need_kubectl
    manifests=$($KUBECTL kustomize "$overlay") || fail "$overlay is not a valid overlay"
}

# apply DIRECTORY [OPTIONS]: on the server's side, because a client-side apply rejects a ConfigMap
# with more than 180 KiB of modules.
apply() { kube apply --server-side --force-conflicts --kustomize "$@"; }

# Stops the script if Kubernetes would reject the overlay, before anything is deleted. Options limit
# what is checked.
check_overlay() {
    reason=$(apply "$overlay" --dry-run=server "$@" 2>&1 >/dev/null) && return
    case $reason in
        # These changes are possible once the object is deleted.
        *'updates to statefulset spec'* | *'field is immutable'*) ;;
        *) fail "Kubernetes rejects $overlay, and nothing was changed: $reason" ;;
    esac
}

# delete OBJECT [OPTIONS]: deletes it, and waits until its pods are gone.
delete() {
    say "deleting $1"
    kube delete "$@" --ignore-not-found --cascade=foreground --timeout="${timeout}s" ||
        fail "$1 was not deleted within $timeout s"
}

# --- Waiting --------------------------------------------------------------------------------------

# eventually SECONDS COMMAND...: repeats COMMAND until it succeeds, or returns 1 after that time.
eventually() {
    deadline=$(($(date +%s) + $1))
    shift
    until "$@"; do
        [ "$(date +%s)" -lt $deadline ] || return 1
        sleep 1
    done
}

show_servers() { kube get pods --selector "$servers" --output wide; }

wait_for_servers() {
    say "waiting until all servers are ready, with the newest template"
    kube rollout status statefulset/balsa --timeout="${timeout}s" || {
        show_servers >&2
        fail "not all servers are ready and up to date after $timeout s;" \
            "see 'kubectl describe pod' and 'kubectl logs'"
    }
}

# The client becomes ready when its check of the cluster has passed.
wait_for_check() {
    say "waiting for the client's check"
    kube rollout status deployment/balsa-client --timeout="${timeout}s" || {
        kube logs deployment/balsa-client --tail=20 >&2 || true
        fail "the client's check has not passed within $timeout s; its log is above"
    }
    kube logs deployment/balsa-client --tail=20
}

# --- Servers --------------------------------------------------------------------------------------

# The first server that is ready.
ready_pod() {
    ready='{.status.conditions[?(@.type=="Ready")].status}'
    kube get pods --selector "$servers" \
        --output "jsonpath={range .items[*]}{.metadata.name} $ready{\"\\n\"}{end}" |
        awk '$2 == "True" { print $1; exit }'
}

# Runs balsa on that server, because there may be no client.
on_server() {
    pod=$(ready_pod)
    [ -n "$pod" ] || { echo "no server is ready" >&2; return 3; }
    kube exec "$pod" --container balsa -- balsa "$@"
}
