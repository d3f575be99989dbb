#!/bin/sh
# build.sh [--tag TAG] [--binary FILE] [--base IMAGE]: builds the images balsa:TAG and
# balsa-client:TAG.
#
#   --tag TAG             [default: the version in Cargo.toml]
#   --binary FILE         use this binary of `make release`, instead of compiling in Docker, with
#                         the modules, SBOM, notices and balsa-etcd-import from its directory
#   --base IMAGE          base of the client: any image with /bin/sh and sleep [default: Alpine]
#
# DOCKER names another command than docker.
set -eu
DOCKER=${DOCKER:-docker}
root=$(cd "$(dirname "$0")/.." && pwd)

fail() { printf 'error: %s\n' "$*" >&2; exit 1; }
usage() { sed -n '2,/^[^#]/s/^# \{0,1\}//p' "$0"; }

version=$(sed -n 's/^version = "\(.*\)"/\1/p' "$root/Cargo.toml")
tag=$version
binary=
base=
while [ $# -gt 0 ]; do
    case $1 in
        -h | --help) usage; exit ;;
        --tag | --binary | --base) [ $# -ge 2 ] || fail "$1 needs a value; see --help" ;;
        *) fail "unknown argument $1; see --help" ;;
    esac
    case $1 in
        --tag) tag=$2 ;;
        --binary) binary=$2 ;;
        --base) base=$2 ;;
    esac
    shift 2
done

command -v "${DOCKER%% *}" >/dev/null ||
    fail "${DOCKER%% *} is missing; see https://docs.docker.com/engine/install"
# With a + if there are uncommitted changes.
revision=$(git -C "$root" rev-parse HEAD 2>/dev/null || echo unknown)
[ -z "$(git -C "$root" status --porcelain 2>/dev/null)" ] || revision=$revision+
# The binary names the last commit that changed the context, so other commits give the same layers.
commit=${BALSA_COMMIT:-$(sed -n 's/^[a-z]/:!&/p; s/^!//p' "$root/.dockerignore" |
    xargs git -C "$root" rev-list -1 HEAD -- 2>/dev/null || true)}

# Attestations contain the time, so that equal builds would differ.
export BUILDX_NO_DEFAULT_ATTESTATIONS=1

# build TARGET IMAGE CONTEXT
build() {
    $DOCKER build --file "$root/docker/Dockerfile" --target "$1" --tag "$2:$tag" \
        --build-arg VERSION="$version" --build-arg REVISION="$revision" \
        --build-arg BALSA_COMMIT="$commit" \
        ${base:+--build-arg BASE="$base"} "$3" || fail "the image $2:$tag cannot be built"
}

if [ -z "$binary" ]; then
    # Only BuildKit has cache mounts, and it is not the default everywhere.
    export DOCKER_BUILDKIT="${DOCKER_BUILDKIT:-1}"
    build server balsa "$root"
    build client balsa-client "$root"
else
    [ -f "$binary" ] || fail "there is no file $binary"
    beside=$(dirname "$binary")
    for each in "$binary" "$beside/balsa-etcd-import"; do
        if readelf --program-headers "$each" 2>/dev/null | grep -q INTERP; then
            fail "$each is dynamic, but the image has no libraries; use that of 'make release'"
        fi
    done
    context=$(mktemp -d)
    trap 'rm -rf "$context"' EXIT
    trap 'exit 130' INT TERM HUP
    mkdir "$context/data"
    mkdir -m 755 "$context/modules" "$context/doc"
    # -p keeps modification times, so that equal files give equal images.
    install -p -m 755 "$binary" "$context/balsa"
    install -p -m 755 "$root/docker/check-then-stay" "$context/check-then-stay"
    # add MODE FILE DIRECTORY
    add() {
        if [ -f "$beside/$2" ]; then
            install -p -m "$1" "$beside/$2" "$context/$3"
        else
            echo "warning: $2 is left out, because it is not in $beside" >&2
        fi
    }
    for name in etcd ledger lock queue; do add 644 $name.wasm modules/; done
    install -p -m 644 "$root/LICENSE" "$context/doc/"
    for name in NOTICES balsa.cdx.json; do add 644 $name doc/; done
    add 755 balsa-etcd-import ./
    build server-from-binary balsa "$context"
    build client-from-binary balsa-client "$context"
fi

# Only a binary with debug information is larger.
limit_mb=60
size=$($DOCKER image inspect --format '{{.Size}}' "balsa:$tag")
if [ "$size" -gt ${limit_mb}000000 ]; then
    echo "warning: balsa:$tag has $((size / 1000000)) MB, more than $limit_mb" >&2
fi
