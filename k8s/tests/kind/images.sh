# shellcheck shell=sh
# shellcheck disable=SC2154 # k8s/tests/kind/cases and k8s/tests/kind/run set these variables
#
# Cases of k8s/tests/kind/cases for the images and the compose file.
#
# No image is pulled. The base of the client is busybox, and `rust-image` makes the builder.

VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)

# build DIRECTORY ARGUMENTS...: runs docker/build.sh of this checkout.
build() {
    (cd "$1" && shift && limited docker/build.sh "$@") >"$scratch/log" 2>&1 ||
        fail_with "$scratch/log" "docker/build.sh fails"
}

# expect IMAGE FORMAT VALUE
expect() {
    value=$(docker image inspect --format "$2" "$1")
    [ "$value" = "$3" ] || fail "$1: $2 is $value instead of $3"
}
expect_label() { expect "$1" "{{index .Config.Labels \"org.opencontainers.image.$2\"}}" "$3"; }

case_images() {
    build . --tag test --binary "$BINARY"
    check_images .
}

case_publish() {
    registry=$(docker run --detach --publish 127.0.0.1:5050:5000 docker.io/library/registry:2)
    eventually "the registry listens" quietly curl --fail http://127.0.0.1:5050/v2/
    limited make package publish-images BALSA_BINARY="$BINARY" DPKG_DEB_COMPRESSOR_LEVEL=0 \
        CARGO_TARGET_DIR="$scratch/release" BALSA_IMAGE=localhost:5050/Team/store \
        >"$scratch/log" 2>&1 || fail_with "$scratch/log" "the images are not published"
    for suffix in '' -client; do
        docker pull --quiet "localhost:5050/team/store$suffix:$VERSION" >/dev/null
        docker tag "localhost:5050/team/store$suffix:$VERSION" "balsa$suffix:test"
    done
    docker rm --force "$registry" >/dev/null
    check_images .
}

# check_images CHECKOUT: those with the tag `test`.
check_images() {
    revision=$(git -C "$1" rev-parse HEAD 2>/dev/null || echo unknown)
    [ -z "$(git -C "$1" status --porcelain 2>/dev/null)" ] || revision=$revision+
    for image in balsa balsa-client; do
        expect_label $image:test title $image
        expect_label $image:test licenses Apache-2.0
        expect_label $image:test version "$VERSION"
        expect_label $image:test revision "$revision"
        expect $image:test '{{.Config.User}}' 65532:65532
    done
    expect balsa:test '{{json .Config.Env}}' \
        '["PATH=/usr/local/bin","BALSA_CONFIG=/etc/balsa/balsa.toml"]'
    expect balsa:test '{{json .Config.Entrypoint}} {{json .Config.Cmd}}' \
        '["/usr/local/bin/balsa"] ["serve"]'
    expect balsa:test '{{json .Config.Healthcheck.Test}}' \
        '["CMD","/usr/local/bin/balsa","health"]'
    expect balsa-client:test '{{.Config.WorkingDir}} {{json .Config.Cmd}}' \
        '/tmp ["/usr/local/bin/check-then-stay"]'
    step "the images have the right labels, users and commands"

    # Docker itself adds some files, and builders differ in the owner of /var.
    docker export "$(docker create balsa:test)" | tar -t --verbose --numeric-owner |
        awk '$6 !~ /^(\.dockerenv|dev|etc|proc|sys|var\/$|var\/lib\/$)/ { print $1, $2, $6 }' |
        LC_ALL=C sort -k 3 >"$scratch/files"
    cmp -s "$scratch/files" - <<-'FILES' || fail_with "$scratch/files" "balsa has other files"
	drwxr-xr-x 0/0 usr/
	drwxr-xr-x 0/0 usr/local/
	drwxr-xr-x 0/0 usr/local/bin/
	-rwxr-xr-x 0/0 usr/local/bin/balsa
	drwxr-xr-x 0/0 usr/local/share/
	drwxr-xr-x 0/0 usr/local/share/balsa/
	drwxr-xr-x 0/0 usr/local/share/balsa/modules/
	-rw-r--r-- 0/0 usr/local/share/balsa/modules/etcd.wasm
	-rw-r--r-- 0/0 usr/local/share/balsa/modules/ledger.wasm
	-rw-r--r-- 0/0 usr/local/share/balsa/modules/lock.wasm
	-rw-r--r-- 0/0 usr/local/share/balsa/modules/queue.wasm
	drwxr-xr-x 0/0 usr/local/share/doc/
	drwxr-xr-x 0/0 usr/local/share/doc/balsa/
	-rw-r--r-- 0/0 usr/local/share/doc/balsa/LICENSE
	-rw-r--r-- 0/0 usr/local/share/doc/balsa/NOTICES
	-rw-r--r-- 0/0 usr/local/share/doc/balsa/balsa.cdx.json
	drwxr-xr-x 65532/65532 var/lib/balsa/
	FILES
    [ "$(docker run --rm --network none balsa:test -V)" = "balsa $VERSION" ] ||
        fail "the image balsa does not run"
    [ "$(docker run --rm --network none balsa-client:test balsa -V)" = "balsa $VERSION" ] ||
        fail "the image balsa-client does not run"
    for name in NOTICES balsa.cdx.json; do
        docker run --rm --network none balsa-client:test \
            grep -q wasmtime /usr/local/share/doc/balsa/$name || fail "balsa-client lacks $name"
    done
    step "balsa has only the binary, modules, notices and a directory for data, and both images run"
}

# copy_context CHECKOUT DIRECTORY: what the engine gets for `COPY . .`.
copy_context() {
    rm -rf "$2"
    printf 'FROM scratch\nCOPY . .\n' |
        DOCKER_BUILDKIT=1 docker build --file - --output "$2" "$1" >"$scratch/log" 2>&1 ||
        fail_with "$scratch/log" "Docker does not copy the context"
}
files_in() { (cd "$1" && find . -type f); }

case_context() {
    copied=$TARGET/tmp/context
    copy_context . "$copied"
    files_in "$copied" | grep -vx ./k8s/base/kvstore.wasm >"$scratch/files"
    ! grep -E '^./(\.git|README|docs/|k8s/|target/|node/tests/|node/dev/package/)' \
        "$scratch/files" ||
        fail "a change of these files would cause a new build"
    (cd "$copied" && make CARGO=true build etcd-module && .ci/sbom "$scratch") \
        >"$scratch/log" 2>&1 || fail_with "$scratch/log" "the context lacks a manifest or a script"
    [ -e "$BINARY.d" ] || { echo "==> SKIPPED: without balsa.d: the case context"; return; }
    # Cargo's lists of all that the compiler and build scripts have read. The long case `source`
    # compiles the context.
    cat "$BINARY.d" "$TARGET"/wasm/wasm32-wasip1/wasm/*.d | xargs realpath -m --relative-base=. |
        grep -vE '^(/|target/|\.git/)' >"$scratch/read"
    find modules/build modules/etcd/import -type f >>"$scratch/read"
    for file in node/src/main.rs modules/etcd/src/lib.rs; do
        grep -qx $file "$scratch/read" || fail "no build of this checkout has read $file"
    done
    while read -r file; do
        [ ! -e "$file" ] || [ -e "$copied/$file" ] || fail "the context lacks $file"
    done <"$scratch/read"
    step "Docker's copy has the $(sort -u "$scratch/read" | wc -l) files that the build reads"
}

# With the manifests as they are shipped, and no binary but the one that Docker compiles.
case_source() {
    script close_cl.sh
    CHECKOUT=$scratch/clone
    SCRIPTS=$CHECKOUT/k8s/kind
    # shellcheck disable=SC2034 # for k8s/tests/kind/cases
    OVERLAY=$CHECKOUT/target/kind
    git clone . "$CHECKOUT" 2>"$scratch/log" || fail_with "$scratch/log" "git clone fails"
    unset BALSA_KIND_BINARY BALSA_COMMIT
    check_builder
    timeout --kill-after=60 3h "$SCRIPTS/start.sh" >"$scratch/log" 2>&1 ||
        fail_with "$scratch/log" "start.sh fails"
    ! grep '^warning: balsa:' "$scratch/log" || fail "the image is too large"
    step "start.sh has compiled and deployed Balsa"
    mkdir "$scratch/bin"
    docker cp "$(docker create "balsa:$VERSION"):/usr/local/bin/balsa" "$scratch/bin/" >/dev/null
    PATH=$scratch/bin:$PATH
    page docs/operating/kubernetes.md '3. Use it'
    start_writer source
    apply_modules
    check_writes
    case_pods
    script close_cl.sh

    check_build
    # With the same argument, the compiled layer is in the cache.
    export BALSA_COMMIT="$commit"
    page README.md 'Deploy'
    compose down --volumes --timeout 1

    # All checkouts share compiled crates, and cargo compares modification times.
    echo 'compile_error!("an older file was compiled");' >>"$CHECKOUT/modules/lock/src/lib.rs"
    find "$CHECKOUT" -type f -exec touch -d 2001-01-01 {} +
    limited "$CHECKOUT/docker/build.sh" --tag other >"$scratch/log" 2>&1 || true
    grep -q 'error: an older file was compiled' "$scratch/log" ||
        fail_with "$scratch/log" "the image of one checkout has the code of another one"
    step "a checkout with older files is compiled again"
}

# Runs the last step of the build first: it compiles nothing, and reads the most crates.
check_builder() {
    printf 'FROM %s\nCOPY . /balsa\nRUN /balsa/.ci/sbom /tmp\n' \
        "$(sed -n 's/^ARG RUST=//p' docker/Dockerfile)" |
        DOCKER_BUILDKIT=1 docker build --file - "$CHECKOUT" >"$scratch/log" 2>&1 ||
        fail_with "$scratch/log" "the SBOM cannot be written in the image with Rust"
    step "the image with Rust has all crates"
}

# Sets `commit` to the one that the binary names.
check_build() {
    commit=$(git rev-parse --verify "$(balsa --version | sed 's/.*(\(.*\))/\1/')")
    copy_context "$CHECKOUT" "$scratch/context"
    files_in "$scratch/context" | xargs git -C "$CHECKOUT" diff --quiet "$commit" HEAD -- ||
        fail "the binary names the commit $commit, which has other sources"
    # Other layers would make start.sh restart the servers.
    git -C "$CHECKOUT" -c user.name=test -c user.email=test@localhost \
        commit --quiet --all --message 'Add modules'
    build "$CHECKOUT" --tag test
    expect balsa:test '{{json .RootFS.Layers}}' \
        "$(docker image inspect --format '{{json .RootFS.Layers}}' "balsa:$VERSION")"
    step "another commit with the same sources has the same layers"
    check_images "$CHECKOUT"
    docker run --rm --network none balsa-client:test balsa-etcd-import --help >/dev/null ||
        fail "the image balsa-client lacks balsa-etcd-import"
}

compose() {
    docker compose --file "${compose_in:-docker}/compose.yaml" "$@" >"$scratch/log" 2>&1 ||
        fail_with "$scratch/log" "docker compose $1 fails"
}
compose_get() {
    compose exec -T client balsa get hello
    grep -qx world "$scratch/log" || fail_with "$scratch/log" "balsa get does not return the value"
}
refuses_plaintext() {
    ! balsa --endpoints 127.0.0.1:6000 get hello >"$scratch/why" 2>&1 &&
        grep -q 'requires TLS' "$scratch/why" &&
        quietly balsa --endpoints 127.0.0.1:6000 --credentials "$scratch/tls-client" get hello
}
# From a container in the nodes' network, while a module has settings.
compose_refuses_strangers() {
    # Only a [[module]] can have settings.
    cp k8s/base/kvstore.wasm "$compose_in/"
    printf '[[module]]\nname = "kvstore-wasm"\npath = "kvstore.wasm"\n%s\n' "$SETTINGS" \
        >>"$compose_in/balsa.toml"
    eventually "an operator sees the settings" \
        has_settings docker compose --file "$compose_in/compose.yaml" exec -T balsa-0
    docker run --rm --interactive --network balsa_default --tmpfs /tmp:mode=1777,uid=65532 \
        "balsa-client:$VERSION" sh -s -- balsa-0 "$(cat "$scratch/tls-client/ca.crt")" \
        <k8s/tests/kind/stranger >"$scratch/why" 2>&1 ||
        fail_with "$scratch/why" "a container without the certificate is not refused"
    step "strangers can neither read, write, deploy nor see settings"
}

# The case `source` has `up --build`.
case_compose() {
    build . --binary "$BINARY"
    compose_in=$scratch/compose
    cp -r docker "$compose_in"
    compose up --detach --wait
    step "docker compose up: three nodes and the client are healthy"
    compose logs client
    grep -q ' OK$' "$scratch/log" || fail_with "$scratch/log" "the client's check is missing"
    compose exec -T client balsa put hello world
    compose_get
    compose exec -T client balsa status
    [ "$(grep -cE '^balsa-[012] .* (leader|follower) ' "$scratch/log")" = 3 ] ||
        fail_with "$scratch/log" "not three voters"
    compose exec -T client balsa backup /tmp/backup
    step "put, get, status and backup work in the client's container"
    for service in balsa-0 balsa-1 balsa-2 client; do
        compose cp $service:/etc/balsa-tls "$scratch/tls-$service"
        files=$(cd "$scratch/tls-$service" && echo *)
        [ "$files" = "ca.crt tls.crt tls.key" ] || fail "$service has $files"
    done
    step "neither the nodes nor the client have the CA's key"
    for port in 6000 6100 6200; do
        quietly balsa --endpoints 127.0.0.1:$port --credentials "$scratch/tls-client" get hello ||
            fail "the published port $port does not answer"
        ! balsa --endpoints 127.0.0.1:$port get hello >"$scratch/log" 2>&1 ||
            fail "the published port $port is open"
    done
    compose_refuses_strangers
    sed 's/^clients = .*/clients = "required"/' "$compose_in/balsa.toml" >"$compose_in/new"
    mv "$compose_in/new" "$compose_in/balsa.toml"
    eventually "balsa-0 requires TLS" refuses_plaintext
    step "a running node notices that balsa.toml was replaced"
    compose kill balsa-1
    compose_get
    compose up --detach --wait
    step "two nodes continue without the third, which returns"
    compose down --timeout 1
    compose up --detach --wait
    compose_get
    compose down --volumes --timeout 1
    left=$(docker ps --all --quiet --filter label=com.docker.compose.project=balsa
        docker volume ls --quiet --filter label=com.docker.compose.project=balsa)
    [ -z "$left" ] || fail "docker compose down leaves $left"
    step "the data remains after docker compose down, until --volumes deletes it"

    # As the compose file of 0.3.0 has left this volume.
    docker run --rm --network none --volume balsa_tls:/var/lib/balsa "balsa:$VERSION" \
        cert create /var/lib/balsa >"$scratch/log" 2>&1 || fail_with "$scratch/log" "no CA is made"
    ca=$(docker run --rm --volume balsa_tls:/tls "balsa-client:$VERSION" cat /tls/ca.crt)
    compose run --rm -T certs
    [ "$(docker run --rm --volume balsa_node-tls:/tls "balsa-client:$VERSION" cat /tls/ca.crt)" = \
        "$ca" ] || fail "the nodes get another CA"
    compose down --volumes
    compose_in=
    step "an existing volume keeps its CA"
}
