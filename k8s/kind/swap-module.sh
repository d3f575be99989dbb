#!/bin/sh
# swap-module.sh FILE: puts a module (.wasm or .wasm.zst) into the ConfigMap, waits until the
# cluster has activated it, and lists the modules. No server restarts, and no call fails.
#
# It replaces the module of the same name, or is added to balsa.toml. Before that, its compatibility
# and its migrations are checked. The leader then reviews it in full. Exit code 5 if either rejects
# it. The review's verdict is printed, with its findings and what it has not checked. Without
# --timeout, the script waits for as long as the review runs.
#
#   --save DIR            then write it to the manifests in DIR too, such as k8s/base, so that the
#                         next `kubectl apply` keeps it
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
for each in ${save:+balsa.toml kustomization.yaml}; do
    [ -w "$save/$each" ] || fail "--save needs $save/$each, and the right to write it"
done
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

# JSON has hashes in base64, in which two characters stand for three hexadecimal digits.
hex_to_base64() {
    alphabet=ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/
    for digits in $(echo "$1" | sed 's/.../& /g'); do
        for position in $((0x$digits / 64 + 1)) $((0x$digits % 64 + 1)); do
            printf %s "$(echo "$alphabet" | cut -c "$position")"
        done
    done
}

# Sets `state` to "active", to the log index at which the cluster refused this module last, or to
# nothing. A refusal counts until the module of this name changes.
read_state() {
    history=$(on_server module history -o json) || return 1
    state=$(printf '%s\n' "$history" | awk -v name="$name" -v hash="$(hex_to_base64 "$hash")" '
        !index($0, "\"name\":\"" name "\"") { next }
        { is_this = index($0, "\"hash\":\"" hash); refused = "" }
        !/"refused":[{]/ { active = is_this && /"activated":[{]/; next }
        is_this && match($0, /"index":"[0-9]+/) { refused = substr($0, RSTART + 9, RLENGTH - 9) }
        END { print active ? "active" : refused }')
}
read_state || fail "the history of the modules cannot be read"

# With the exit code of `balsa module push`.
rejected() { printf 'error: %s\n' "$*" >&2; exit 5; }

if [ -z "$unchecked" ]; then
    say "checking compatibility and migrations; the leader's full review follows"
    # The check of 0.5.0 has no trial, and so lacks this flag.
    quick=$(balsa module check --help </dev/null | grep -o -e --skip-trial | head -n 1)
    balsa module check --against-cluster ${quick:+"$quick"} <"$file" || case $? in
        1 | 5) rejected "the module did not pass; nothing was changed" ;;
        *) fail "the module could not be checked; nothing was changed" ;;
    esac
fi

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
trap 'exit 130' INT TERM HUP

# The module's path in the balsa.toml on standard input, if it has one.
path_in_toml() {
    settings=$(balsa config show) || return 1
    printf '%s\n' "$settings" | awk -F '"' -v name="$name" '
        /^\[/ { is_module = /^\[\[module]]/; found = 0 }
        /^name = / { found = is_module && $2 == name }
        /^(path|url) = "[^"]/ && found { print $2; exit }'
}
section() { printf '\n[[module]]\nname = "%s"\npath = "%s"\n' "$name" "$1"; }
is_compressed() { [ "$(od -An -N4 -tx1 <"$file" | tr -d ' \n')" = 28b52ffd ]; }

# --- The manifests --------------------------------------------------------------------------------

# Prints the kustomization with one more ConfigMap, which has the file $1.
with_configmap() {
    manifests=$($KUBECTL kustomize "$save") || fail "$save is not a valid overlay"
    number=1
    while printf '%s\n' "$manifests" | grep -qx "  name: balsa-modules-$number"; do
        number=$((number + 1))
    done
    [ $number -le 8 ] || fail "$save has all eight ConfigMaps for modules; add $1 to one of them"
    awk -v number=$number -v file="$1" '
        /^[a-zA-Z]/ { is_list = /^configMapGenerator:/ }
        is_list && !done && match($0, /^ *- /) {
            indent = substr($0, 1, RLENGTH - 2)
            print indent "- name: balsa-modules-" number
            print indent "  files: [" file "]"
            print indent "  options: {disableNameSuffixHash: true}"
            done = 1
        }
        { print }
        END { exit !done }' "$save/kustomization.yaml" ||
        fail "$save/kustomization.yaml needs a configMapGenerator whose entries begin with '- '"
}

# The new files wait in $scratch until the cluster has accepted the module.
if [ -n "$save" ]; then
    saved=$(path_in_toml <"$save/balsa.toml") || fail "$save/balsa.toml is invalid"
    if [ -z "$saved" ]; then
        saved=modules.d/$name.wasm
        if is_compressed || command -v zstd >/dev/null; then saved=$saved.zst; fi
        with_configmap "$saved" >"$scratch/kustomization.yaml"
    elif [ ! -w "$save/$saved" ]; then
        fail "$save/balsa.toml has $name in $saved, which is not a writable file in $save"
    fi
    if [ "${saved%.zst}" = "$saved" ] || is_compressed; then
        cat <"$file"
    else
        need zstd https://facebook.github.io/zstd
        zstd -19 <"$file"
    fi >"$scratch/module"
fi

# --- The ConfigMap --------------------------------------------------------------------------------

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

# `skip_trial` in balsa.toml would also apply to later versions, so the module is pushed instead.
# Servers then find that the new file has the active code.
if [ -n "$skip_trial" ] && [ "$state" != active ]; then
    balsa module push --skip-trial <"$file" ||
        say "the push has failed, so the trial is not skipped"
fi

# Without a change, servers do not try again, and an earlier refusal is the result.
old_state=$state
case $answer in *'no change'*) old_state= ;; esac

# Servers also ignore an unchanged file whose version a push or a rollback has replaced.
if on_server status 2>&1 | grep -qF "module $name: the files have $hash, but"; then
    on_server module retry "$name"
    old_state=$state
fi

# Prints the stage of this module's review, while that runs.
review_stage() {
    on_server module list -o json | grep -F "\"change\":{\"hash\":\"$(hex_to_base64 "$hash")" |
        sed -En 's/.*"stage":"(.*)","stage_kind":"STAGE_KIND_(REHEARSING|TRIAL)".*/\1/p'
}

# The kubelet updates files within 90 s, but at once if an annotation of the pod changes. It may not
# know the new ConfigMap yet, so this is repeated.
polls=0
is_decided() {
    [ $((polls % 10)) != 0 ] || kube annotate pods --selector "$servers" --overwrite \
        "balsa/update-files=$hash-$polls" >/dev/null
    polls=$((polls + 1))
    why="the cluster has not activated $hash"
    stage=$(review_stage 2>/dev/null)
    if [ -n "$stage" ]; then
        why="$why ($stage)"
        [ -n "$timeout_given" ] || deadline=$(($(date +%s) + timeout))
    fi
    read_state 2>/dev/null || return 1
    [ "$state" = active ] || { [ -n "$state" ] && [ "$state" != "$old_state" ]; }
}
eventually "$timeout" is_decided || fail "$why after $timeout s; it may still do so"
# The list has the verdict of the active version, and what its review has not checked.
on_server module list

# This command fails if no version was tried. In a server's pod, it may see users' requests.
has_findings=
has_report=
case $(on_server module trial "$name" -o json 2>/dev/null) in
    *"\"hash\":\"$(hex_to_base64 "$hash")"*'"findings":[{'*) has_findings=1 has_report=1 ;;
    *"\"hash\":\"$(hex_to_base64 "$hash")"*'"warnings":[{'*) has_report=1 ;;
    *"\"hash\":\"$(hex_to_base64 "$hash")"*'"new_errors":"'[1-9]*) has_report=1 ;;
esac
[ -z "$has_report" ] || on_server module trial "$name" || true

if [ "$state" != active ]; then
    [ -z "$has_findings" ] || say "to activate $hash nevertheless, repeat this with --skip-trial"
    rejected "the cluster refuses $hash; the previous module stays active"
fi

[ -n "$save" ] || exit 0
mkdir -p "$(dirname "$save/$saved")"
cat "$scratch/module" >"$save/$saved"
if [ -e "$scratch/kustomization.yaml" ]; then
    cat "$scratch/kustomization.yaml" >"$save/kustomization.yaml"
    section "$saved" >>"$save/balsa.toml"
fi
say "saved as $save/$saved"
[ $(($(wc -c <"$scratch/module"))) -le $((180 * 1024)) ] ||
    say "a file of this size needs: kubectl apply --server-side --force-conflicts"
