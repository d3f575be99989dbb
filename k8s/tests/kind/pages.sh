# shellcheck shell=sh
# shellcheck disable=SC2154 # k8s/tests/kind/cases and k8s/tests/kind/run set these variables
#
# Cases of k8s/tests/kind/cases that follow documents, and take their commands from there.

# block FILE HEADING LANGUAGE: the first such block below the heading.
block() { sed -n "/^#* $2\$/,\$p" "$1" | sed "1,/^\`\`\`$3/d" | sed '/^```/,$d'; }

new_basket() {
    rm -rf "$scratch/basket"
    balsa module new basket --dir "$scratch/basket" >/dev/null
    build_basket
}
build_basket() {
    (cd "$scratch/basket" && limited cargo build --quiet --release --target wasm32-wasip1)
    cp "$scratch/basket/target/wasm32-wasip1/release/basket.wasm" "$CHECKOUT/"
}
# add_gives SERVICE NAME TOTAL: after adding 1.
add_gives() {
    client balsa call "$1/Add" "{\"name\": \"$2\", \"amount\": 1}" >"$scratch/log"
    grep -q "\"total\": \"$3\"" "$scratch/log" || fail_with "$scratch/log" "the total is not $3"
}

# The manual's commands add the ledger and a new project, and then replace the latter under load:
# with a faulty version, and with a sound one.
apply_modules() {
    base=$CHECKOUT/k8s/base
    # The shoppers have no credential, like the users of a web app.
    rule '*' basket.v1.Basket/Add >>"$base/balsa.toml"
    client cat /usr/local/share/balsa/modules/ledger.wasm >"$scratch/ledger.wasm"
    quietly balsa module save "$scratch/ledger.wasm" "$base" 2>"$scratch/errors"
    new_basket
    apply_basket
    all_serve "$base/modules.d/ledger.wasm.zst"
    add_gives Basket apples 1

    for name in balsa-0 balsa-1 balsa-2; do
        eventually "anyone may shop at $name" quietly client env -u BALSA_CREDENTIALS \
            balsa --endpoints "$name.balsa-headless:6000" call Basket/Add \
            '{"name": "pears", "amount": 1}'
    done
    start_shoppers
    faulty_basket_is_rejected
    sed -i 's/checked_add(request.amount)/checked_add(10 * request.amount)/' \
        "$scratch/basket/src/lib.rs"
    build_basket
    apply_basket
    stop_shoppers
    add_gives Basket apples 11
}
apply_basket() {
    deliver_basket || fail_with "$scratch/log" "the manual's commands for a module fail"
    all_serve "$CHECKOUT/basket.wasm"
}
# With the overlay that the page names for kind.
deliver_basket() {
    block docs/operating/kubernetes.md 'Deploy or change a module' sh |
        sed 's|-k k8s/base|-k target/kind|' >"$scratch/steps"
    (cd "$CHECKOUT" && promptly limited sh -e "$scratch/steps") >"$scratch/log" 2>&1
}

# The trial rejects a version that panics for one request in fifty. Leaves the source as it was.
faulty_basket_is_rejected() {
    code=$scratch/basket/src/lib.rs
    cp "$code" "$scratch/sound.rs"
    sed -i 's/^ *TOTALS.insert(.*/apply_discount(\&request.name); &/' "$code"
    cat >>"$code" <<-'RUST'
	#[inline(never)]
	fn apply_discount(name: &str) {
	    assert!(name != "shopper-49", "no discount for {name}");
	}
	RUST
    build_basket
    cp "$scratch/sound.rs" "$code"

    status=0
    deliver_basket || status=$?
    [ $status = 5 ] || fail_with "$scratch/log" "the commands end with $status, and not with 5"
    shows_the_fault "balsa module wait"
    # The ConfigMap already has this file, so the script reports the decision about it.
    refuses 'the cluster refuses' swap-module.sh "$base/modules.d/basket.wasm.zst"
    shows_the_fault swap-module.sh
    step "kubectl apply: a faulty version is rejected, with its backtrace"
}
shows_the_fault() {
    for part in Basket/Add 'no discount for shopper-49' apply_discount; do
        grep -q "$part" "$scratch/log" || fail_with "$scratch/log" "$1 omits $part"
    done
}

# Fifty shoppers call Basket/Add in turn from the client's pod, without retries.
start_shoppers() {
    # shellcheck disable=SC2016 # for the shell in the pod
    client sh -c '
        rm -f /tmp/shoppers-stopped; : >/tmp/shopping; : >/tmp/shopped
        {
            at=0
            while [ -e /tmp/shopping ]; do
                at=$((at + 1))
                wget -q -O /dev/null --header "content-type: application/json" \
                    --header "connect-timeout-ms: 60000" \
                    --post-data "{\"name\": \"shopper-$((at % 50))\", \"amount\": 1}" \
                    http://balsa:6000/basket.v1.Basket/Add && echo "$at" >>/tmp/shopped
            done
            touch /tmp/shoppers-stopped
        } >/dev/null 2>/tmp/shoppers-failed </dev/null &'
    eventually "each shopper was served" client grep -qx 50 /tmp/shopped
}
stop_shoppers() {
    client rm /tmp/shopping
    eventually "the shoppers stop" client test -e /tmp/shoppers-stopped
    client cat /tmp/shoppers-failed >"$scratch/log"
    [ ! -s "$scratch/log" ] || fail_with "$scratch/log" "a shopper has seen an error"
    step "$(client sh -c 'wc -l </tmp/shopped') calls during both swaps, and none has failed"
}

case_uses() {
    healthy 3
    pods >"$scratch/before"
    promptly page README.md 'Four uses'
    block README.md 'Four uses' toml >"$scratch/shown"
    grep -q tally "$scratch/shown" || fail "the README shows no balsa.toml"
    ! grep -vxFf "$CHECKOUT/k8s/base/balsa.toml" "$scratch/shown" || fail "balsa.toml lacks these"
    { cat "$CHECKOUT"/tally/target/*/release/tally.wasm; printf '\000\005\004test'; } \
        >"$scratch/tally.wasm"
    script swap-module.sh --save "$CHECKOUT/k8s/base" "$scratch/tally.wasm"
    all_serve "$CHECKOUT/k8s/base/modules.d/tally.wasm.zst"
    add_gives Tally visits 4
    strangers_are_refused balsa
    pods | cmp -s "$scratch/before" - || fail "pods were restarted"
}

case_steps() {
    healthy 3
    uid=$(pod_uid balsa-0)
    page docs/operating/kubernetes.md '4. Delete a pod'
    eventually "balsa-0 returns" replaced balsa-0 "$uid"
    page docs/operating/kubernetes.md '5. Stop a machine'
    healthy 3
    page docs/operating/kubernetes.md '6. Check TLS'
    update_files
    client_is_ready
    eventually "the client gets the value" quietly client balsa get a
    grep -qx c "$scratch/why" || fail_with "$scratch/why" "the value of step 5 is lost"
}

case_tour() {
    mkdir "$scratch/tour"
    (cd "$scratch/tour" && exec balsa up --check) >"$scratch/up" 2>&1 &
    up=$!
    trap 'kill $up; wait $up' EXIT
    eventually "balsa up has checked its nodes" grep -qx OK "$scratch/up"
    page docs/start/tour.md '--without=Write it in TypeScript' "$scratch/tour"
    grep -q 'SIGKILL.*restarting' "$scratch/up" || fail_with "$scratch/up" "no node was killed"
}
