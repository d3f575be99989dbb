#!/bin/sh
# swap-module.sh FILE: puts a module (.wasm or .wasm.zst) into the ConfigMap, waits until the
# cluster has activated it, and lists the modules. No server restarts, and no call fails.
#
# It replaces the module of the same name, or is added to balsa.toml. Before that, its compatibility
# and its migrations are checked. The leader then reviews it in full. Exit code 5 if either rejects
# it. `balsa module wait` prints the review's verdict. Without --timeout, the script waits for as
# long as the review runs.
#
#   --save DIR            then write it to the manifests in DIR too, such as k8s/base, so that the
#                         next apply keeps it. Needs balsa on this machine; BALSA names another
#                         command
#   --unchecked           skip the check, for example if balsa.toml allows breaking changes
#   --skip-trial          activate this version without a trial, for example as a hotfix
. "$(dirname "$0")/lib.sh"

file=
unchecked=
skip_trial=
save=
own_option() {
    case $1 in
        --unchecked) unchecked=1 ;;
        --skip-trial) skip_trial=1 ;;
        --save) take_value "$@"; save=$value ;;
        -*) return 1 ;;
        *) [ -z "$file" ] || return 1; file=$1 ;;
    esac
}
take_options "$@"
[ -n "$file" ] || wrong "the file of the module is missing"
[ -f "$file" ] || fail "there is no file $file"
size=$(($(wc -c <"$file")))
[ $size -le 1000000 ] ||
    fail "$file has $size bytes, too many for a ConfigMap; compress it: zstd -19 $file"
command -v base64 >/dev/null || fail "base64 is missing"

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP

# The manifests must not get a module that the cluster rejects, and the cluster should not get a
# module that the manifests cannot take. So the module is first saved into a copy of the manifests.
# `command` bypasses the function balsa below.
save_into() { command ${BALSA:-balsa} module save "$file" "$1"; }
if [ -n "$save" ]; then
    need "${BALSA:-balsa}" README.md
    for each in balsa.toml kustomization.yaml; do
        [ -w "$save/$each" ] || fail "--save needs $save/$each, and the right to write it"
    done
    cp -R -L "$save" "$scratch/manifests"
    save_into "$scratch/manifests" >/dev/null ||
        fail "the module cannot be saved in $save; nothing was changed"
fi
need_cluster

# --- The module -----------------------------------------------------------------------------------

server=$(ready_pod)
[ -n "$server" ] || fail "no server is ready"
# Runs balsa on a server, with standard input as the last argument.
balsa() { kube exec --stdin "$server" --container balsa -- balsa "$@" /dev/stdin; }

about=$(balsa module inspect <"$file") || fail "$file is not a module that balsa can read"
name=$(printf '%s\n' "$about" | awk '$1 == "name" { print $2; exit }')
hash=$(printf '%s\n' "$about" | awk '$1 == "hash" { print substr($2, 1, 12); exit }')
say "module $name, hash $hash"

# With the exit code of `balsa module push`.
rejected() { printf 'error: %s\n' "$*" >&2; exit 5; }

if [ -z "$unchecked" ]; then
    say "checking compatibility and migrations; the leader's full review follows"
    balsa module check --against-cluster --skip-trial <"$file" || case $? in
        1 | 5) rejected "the module did not pass; nothing was changed" ;;
        *) fail "the module could not be checked; nothing was changed" ;;
    esac
fi

# --- The ConfigMap --------------------------------------------------------------------------------

# The module's path in the balsa.toml on standard input, if it has one.
path_in_toml() {
    settings=$(balsa config show) || return 1
    printf '%s\n' "$settings" | awk -F '"' -v name="$name" '
        /^\[/ { is_module = /^\[\[module]]/; found = 0 }
        /^name = / { found = is_module && $2 == name }
        /^(path|url) = "[^"]/ && found { print $2; exit }'
}
section() { printf '\n[[module]]\nname = "%s"\npath = "%s"\n' "$name" "$1"; }

patch=$scratch/patch
map=balsa
toml=$(kube get configmap balsa --output 'jsonpath={.data.balsa\.toml}')
key=$(printf '%s\n' "$toml" | path_in_toml) || fail "balsa.toml in the ConfigMap is invalid"
case $key in
    modules.d/*)
        key=${key#*/}
        # shellcheck disable=SC2016 # kubectl's variables
        map=$(kube get configmaps --output 'go-template={{range $map := .items}}
            {{range $key, $_ := .binaryData}}{{println $map.metadata.name $key}}{{end}}{{end}}' |
            awk -v key="$key" '$1 ~ /^balsa-modules-[1-8]$/ && $2 == key { print $1; exit }')
        [ -n "$map" ] || fail "balsa.toml has $name in modules.d, but no ConfigMap there has $key"
        ;;
    */*) fail "balsa.toml has $name in $key, which is not in a ConfigMap" ;;
esac
if [ -z "$key" ]; then
    say "adding $name to balsa.toml"
    key=$name.wasm
    cat >"$patch" <<-YAML
	data:
	  balsa.toml: |2
	$({ printf '%s\n' "$toml"; section "$key"; } | sed 's/^/    /')
	YAML
fi
echo "binaryData: {\"$key\": \"$(base64 <"$file" | tr -d '\n')\"}" >>"$patch"
answer=$(kube patch configmap "$map" --type merge --patch-file "$patch")
say "$answer"

# --- The cluster ----------------------------------------------------------------------------------

# The cluster's verdict so far. Exit code 0 if the module is active, and 5 if it is rejected.
last_verdict() { balsa module wait --timeout 1s <"$file"; }
refused() { rejected "the cluster refuses $hash; the previous module stays active"; }

# `skip_trial` in balsa.toml would also apply to later versions, so the module is pushed instead.
# Servers then find that the new file has the active code.
if [ -n "$skip_trial" ] && ! last_verdict >/dev/null 2>&1; then
    balsa module push --skip-trial <"$file" ||
        say "the push has failed, so the trial is not skipped"
fi

if on_server status 2>&1 | grep -qF "module $name: the files have $hash, but"; then
    # Servers ignore an unchanged file whose version a push or a rollback has replaced.
    on_server module retry "$name"
elif [ "${answer%'(no change)'}" != "$answer" ]; then
    # Servers do not review an unchanged file again, so an earlier rejection is the result.
    last_verdict >"$scratch/verdict" 2>&1 || [ $? != 5 ] || { cat "$scratch/verdict"; refused; }
fi

# The kubelet updates files within 90 s, but at once if an annotation of the pod changes. The
# kubelet may not know the new ConfigMap yet, so this is repeated. The first change comes after the
# wait has begun, because the wait distrusts an earlier rejection for two minutes.
nudge_kubelets() {
    seconds=0
    # The directory is deleted when the script ends.
    while sleep 1 && [ -d "$scratch" ]; do
        seconds=$((seconds + 1))
        [ $((seconds % 10)) != 2 ] || kube annotate pods --selector "$servers" --overwrite \
            "balsa/update-files=$hash-$$-$seconds" || true
    done
}
nudge_kubelets >/dev/null &
balsa module wait ${timeout_given:+--timeout "${timeout}s"} <"$file" || case $? in
    5) refused ;;
    *) fail "the cluster has not activated $hash; it may still do so" ;;
esac

[ -z "$save" ] || save_into "$save"
on_server module list
