# shellcheck shell=sh disable=SC2034,SC2086 # variables for the recipes, and lists of arguments
# What the recipes of the Makefile share. They source it at the root of the checkout.

# `make -j` reaches neither cargo nor later calls of make.
unset MAKEFLAGS MFLAGS MAKELEVEL

TARGET_DIR=${CARGO_TARGET_DIR:-$PWD/target}
WASM=$TARGET_DIR/wasm
# Tests find the modules through these variables.
export BALSA_MODULES_DIR="$WASM/wasm32-wasip1/wasm"
export BALSA_KVSTORE_WASM="$BALSA_MODULES_DIR/kvstore_wasm.wasm"
# If the system's Node.js is too old for the tests, .ci/setup links a supported one in this
# directory. SYSTEM_NODE=1 tests with the system's anyway.
[ -n "${SYSTEM_NODE:-}" ] || export PATH="$PWD/target/nodejs:$PATH"
HOST=$(uname -m)-unknown-linux-gnu
RELEASE=$TARGET_DIR/$HOST/release
# Profile-guided optimization takes another build, and saves a fifth of the nodes' processor time.
# `PGO=` turns it off.
PGO=${PGO-1}
PROFILE=target/profile/balsa.profdata

# Cargo's arguments. With the features that tests enable, all share one build: .ci/features checks
# that. The features add helpers for tests, which the binaries do not call.
TESTING=balsa-client/testing,balsa-consensus/testing
BALSA="-p balsa --features $TESTING"
ETCD_IMPORT="-p balsa-etcd-import --features balsa-features/testing"
# Packages with `test = false`, which `--lib` and `--bins` would ignore.
UNTESTED=$(grep -lsx 'test = false' ./*/*/Cargo.toml ./*/*/*/Cargo.toml ./*/*/*/*/Cargo.toml |
    grep -E '^./(modules|node|sdk)/' | xargs grep -h -m 1 '^name = ' /dev/null |
    sed 's/.*"\(.*\)"/--exclude \1/' | tr '\n' ' ')
UNITS="--lib --bins $UNTESTED"
BASICS="$UNITS --test host --test smoke"

say() { echo "==> $*"; }
unknown() { echo "error: there is no target '$1'; see 'make help' and $0" >&2; exit 2; }
setup() { .ci/setup build "$@"; }
# plus WORDS COMMAND...: adds the words of a variable such as TEST_ARGS, which may have quotes.
plus() { eval "shift; \"\$@\" $1"; }

# LOCKED=--locked fails instead of changing Cargo.lock.
# FAST_NODES=1 optimizes the debug binary a little. The first build then takes twice as long.
CONFIG=${FAST_NODES:+--config=.ci/optimized.toml}
cargo() {
    verb=$1
    shift
    case $verb in build | rustc | test) set -- $CONFIG "$@" ;; esac
    command ${CARGO:-cargo} "$verb" ${LOCKED:-} "$@"
}
build_wasm() { WASM_DIR=$WASM modules/build ${LOCKED:-} "$@" >/dev/null; }

# build_static FLAGS ARGUMENT...: with glibc. Without --target, the flags would also apply to build
# scripts. They are separated by \037, because the path of a profile may contain spaces.
# `perf` needs the symbols for names, and the frame pointers for stacks. .ci/previous builds alike.
build_static() (
    always='-C\037target-feature=+crt-static\037-C\037force-frame-pointers=yes'
    CARGO_ENCODED_RUSTFLAGS=$(printf '%b' "$always$1")
    export CARGO_ENCODED_RUSTFLAGS CARGO_PROFILE_RELEASE_STRIP=none
    shift
    cargo build --release --target "$HOST" "$@"
)

# Without warnings about code that has changed since the profile. Cargo puts back the programs with
# their symbols each time, so each build strips those that are shipped.
build_release() {
    flags="\037-C\037profile-use=$PWD/$PROFILE\037-C\037llvm-args=-no-pgo-warn-mismatch"
    build_static "${PGO:+$flags}" "$@"
    .ci/strip "$RELEASE/balsa" "$RELEASE/balsa.debug"
    .ci/strip "$RELEASE/balsa-etcd-import"
}

# with PROBE TOOL WHAT COMMAND...: says what the command does, or skips it if the probe fails.
with() {
    eval "$1" >/dev/null 2>&1 || { say "SKIPPED: without $2: $3"; return; }
    say "$3"
    shift 3
    "$@"
}
with_python() { with 'test -e target/venv/ready' Python "$@"; }
with_node() { with 'test -e sdk/typescript/node_modules/.ready' Node.js "$@"; }
# Node.js may be that of .ci/setup.
npm_run() {
    PATH=$PATH:$PWD/target/venv/bin NO_COLOR=1 npm --prefix sdk/typescript run --silent "$@"
}

check_rustdoc() (
    export RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links"
    cargo doc --no-deps --document-private-items "$@"
)
