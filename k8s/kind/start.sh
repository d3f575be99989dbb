#!/bin/sh
# start.sh [--binary FILE]: builds the images, creates a kind cluster and a registry if there are
# none, pushes the images, deploys, and shows the client's check of the cluster.
#
# A new cluster is closed: its servers create their certificates (docs/operating/security.md).
#
# Run again, it deploys what has changed in the images and manifests, and Kubernetes restarts one
# server at a time. Modules of swap-module.sh are replaced by those in the manifests.
#
#   --binary FILE         use this binary of `make release`, instead of compiling in Docker
#                         [default: $BALSA_KIND_BINARY]
#
# Without --overlay it deploys the same overlay as the last time, at first k8s/overlays/kind.
. "$(dirname "$0")/lib.sh"

binary=${BALSA_KIND_BINARY:-}
own_option() {
    [ "$1" = --binary ] || return 1
    take_value "$@"
    binary=$value
}
take_options "$@"
need_kind
need_kubectl
need_docker
[ -z "$binary" ] || [ -x "$binary" ] || fail "$binary is not a program; 'make release' builds one"
if [ -z "$overlay" ]; then
    overlay=$(sed -n 's/^# Overlay: //p' "$deployed/kustomization.yaml" 2>/dev/null || true)
    overlay=${overlay:-$root/k8s/overlays/kind}
fi
read_overlay
mkdir -p "$deployed"
overlay=$(cd "$overlay" && pwd -P)
directory=$(cd "$deployed" && pwd -P)
[ "$overlay" != "$directory" ] || fail "$overlay is written by this script; use another overlay"

# Pushes an image, and sets `tag` to a checksum of its files and settings. So only a changed image
# restarts servers, unlike with its id, which depends on the commit.
push() {
    content=$($DOCKER image inspect --format '{{json .RootFS.Layers}} {{json .Config.Env}}
        {{json .Config.User}} {{json .Config.WorkingDir}} {{json .Config.Entrypoint}}
        {{json .Config.Cmd}}' "$1:$version")
    tag=$(printf %s "$content" | cksum | tr ' ' -)
    # k8s/overlays/kind has the version as the tag.
    for each in "$tag" "$version"; do
        $DOCKER tag "$1:$version" "localhost:$registry_port/$1:$each"
        $DOCKER push "localhost:$registry_port/$1:$each"
    done
}

# Entries of `images` that replace this image in the overlay, which may name another registry.
replace_image() {
    names=$(printf '%s\n' "$manifests" | sed -n 's/^[ -]*image: *//p' |
        sed 's/@.*//; s|:[^:/]*$||' | sort -u | grep -E "^(.*/)?$1\$") ||
        fail "$overlay has no image $1"
    for name in $names; do
        printf '  - {name: "%s", newName: "localhost:%s/%s", newTag: "%s"}\n' \
            "$name" "$registry_port" "$1" "$tag"
    done
}

# The options for kind-with-registry.sh.
set -- --context "$context"
[ -z "$timeout_given" ] || set -- "$@" --timeout "$timeout"
[ -z "$namespace" ] || set -- "$@" --namespace "$namespace"

say "building the images"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")
"$root/docker/build.sh" --tag "$version" ${binary:+--binary "$binary"}
"$here/kind-with-registry.sh" "$@"
say "pushing the images to localhost:$registry_port"
push balsa
images=$(replace_image balsa)
push balsa-client
images="$images
$(replace_image balsa-client)"

say "deploying $overlay"
# kustomize accepts only relative paths.
cat >"$deployed/kustomization.yaml" <<-YAML
	# Written by k8s/kind/start.sh.
	# Overlay: $overlay
	apiVersion: kustomize.config.k8s.io/v1beta1
	kind: Kustomization
	resources:
	  - $(echo "$directory" | sed 's|/[^/]*|../|g')${overlay#/}
	images:
	$images
	YAML
apply "$deployed"
wait_for_servers
wait_for_check
say "try: kubectl ${context:+--context $context }${namespace:+--namespace $namespace }exec -it" \
    "deploy/balsa-client -- balsa put a b"
