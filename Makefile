# `make help` lists the targets. Each installs and builds what it needs.

SHELL := /bin/sh
.DEFAULT_GOAL := help
.PHONY: help setup modules build run test test-quick test-long simulate check bench release images clean

# Rust may have just been installed, and not be in the caller's PATH yet.
export PATH := $(PATH):$(or $(CARGO_HOME),$(HOME)/.cargo)/bin

CARGO ?= cargo
TARGET_DIR := $(or $(CARGO_TARGET_DIR),$(CURDIR)/target)

# Arguments of tests and benchmarks. LOCKED=--locked fails instead of changing Cargo.lock.
TEST_ARGS ?=
BENCH_ARGS ?=
LOCKED ?=
# The cluster of `make run`: its directory, its first port [default: 6000], and RUN_ONCE=1 to stop
# it after the check.
RUN_DIR ?= .balsa
PORT ?=
RUN_ONCE ?=

say = @printf '\033[1m==> %s\033[0m\n' "$(1)"
ifeq ($(shell test -t 1 && echo tty),)
say = @printf '==> %s\n' "$(1)"
endif

help: ## List the targets
	@echo "Balsa. The targets:"
	@sed -n 's/^\([a-z-]*\):[^#]*## \(.*\)/\1|\2/p' Makefile | \
		awk -F'|' '{ printf "  make %-10s %s\n", $$1, $$2 }'
	@echo "To start: make run [RUN_DIR=.balsa] [PORT=6000]"

setup: ## Install missing dependencies (compiler, Rust)
	@.ci/setup build

SETUPS := $(addprefix setup-,wasm modules profile sbom quick test long etcd etcd-long package manifests check \
	docs)
.PHONY: $(SETUPS)
$(SETUPS): setup-%:
	@.ci/setup build $*

# --- Modules --------------------------------------------------------------------------------------

WASM_DIR := $(TARGET_DIR)/wasm
# The module that is built into the binary, and those for tests.
DEFAULT_MODULE := kvstore-wasm
MODULES := booking counter etcd ledger lock queue remit hostile \
	balsa-sdk-fixture balsa-sdk-codec balsa-sdk-declared balsa-sdk-large balsa-sdk-mirror \
	balsa-sdk-totals
# Tests find the modules through these variables.
export BALSA_MODULES_DIR := $(WASM_DIR)/wasm32-wasip1/wasm
export BALSA_KVSTORE_WASM := $(BALSA_MODULES_DIR)/kvstore_wasm.wasm

build_wasm_in = CARGO="$(CARGO)" WASM_DIR="$(1)" modules/build >/dev/null $(LOCKED)
BUILD_WASM = $(call build_wasm_in,$(WASM_DIR))

.PHONY: default-module
default-module: setup-wasm
	$(call say,building the default module (a minute the first time))
	@$(BUILD_WASM) -p $(DEFAULT_MODULE)

LEDGER := $(BALSA_MODULES_DIR)/ledger.wasm
.PHONY: ledger-module
ledger-module: setup-wasm
	@$(BUILD_WASM) -p ledger

# Packages and images take this module, and its tool, from the directory of their binary.
ETCD_WASM := $(BALSA_MODULES_DIR)/etcd.wasm
.PHONY: etcd-module
etcd-module: setup-wasm
	@$(BUILD_WASM) -p etcd

# Packages also have the modules that others call.
PARTS := ledger lock queue
INSTALLED_WASM = $(foreach name,etcd $(PARTS),"$(BALSA_MODULES_DIR)/$(name).wasm")
.PHONY: installed-modules
installed-modules: setup-wasm
	@$(BUILD_WASM) $(addprefix -p ,etcd $(PARTS))

.PHONY: rust-modules
rust-modules: setup-wasm
	$(call say,building the wasm modules (minutes the first time))
	@$(BUILD_WASM) $(addprefix -p ,$(DEFAULT_MODULE) $(MODULES))

IN_C = $(SUBMAKE) -C modules/counter-c
modules: setup-modules rust-modules ## Build all wasm modules; that in C only with clang
	@! $(IN_C) compiler >/dev/null 2>&1 || $(IN_C) BUILD="$(WASM_DIR)/counter-c"

.PHONY: booking-page
booking-page: # Build the page of modules/booking
	@.ci/setup typescript
	@modules/booking/web/build

# This file is checked in, because the binary contains it and `kubectl apply -k` needs it.
.PHONY: shipped-module
shipped-module: default-module # Update k8s/base/kvstore.wasm
	@install -m 644 "$(BALSA_KVSTORE_WASM)" k8s/base/kvstore.wasm
	@kvstore-wasm/sources >kvstore-wasm/sources.sha256

# Checked in too, so that neither `balsa` nor a module in TypeScript needs clang.
RUNTIME := sdk/typescript/runtime
.PHONY: typescript-runtime
typescript-runtime: setup-modules setup-quick # Update sdk/typescript/module/runtime.wasm.zst
	@$(RUNTIME)/cargo build
	@zstd -19 -q <target/runtime/wasm32-wasip1/release/balsa_typescript.wasm \
		>sdk/typescript/module/runtime.wasm.zst
	@$(RUNTIME)/sources >$(RUNTIME)/sources.sha256

# --- The binary -----------------------------------------------------------------------------------

# With the features that tests enable, so that both use one build. They add helpers for tests, which
# the binary does not call.
TESTING := balsa-client/testing,balsa-consensus/testing
BALSA := -p balsa --features $(TESTING)
ETCD_IMPORT := -p balsa-etcd-import --features balsa-features/testing
print-%:
	@echo $($*)

build: setup ## Build the binary, target/debug/balsa
	$(call say,building balsa (several minutes the first time))
	@$(CARGO) build $(LOCKED) $(BALSA)

run: build ## Start and check three nodes on this host; Ctrl-C stops them
	$(call say,starting a local cluster in $(RUN_DIR))
	@exec "$(TARGET_DIR)/debug/balsa" up --dir "$(RUN_DIR)" --check \
		$(if $(PORT),--port $(PORT)) $(if $(RUN_ONCE),--once)

# Static, with glibc. Without --target, the flags would also apply to build scripts.
RELEASE_TARGET := $(shell uname -m)-unknown-linux-gnu
RELEASE := $(TARGET_DIR)/$(RELEASE_TARGET)/release/balsa
# Flags are separated by \037, because the path of a profile may contain spaces.
BUILD_WITH = CARGO_ENCODED_RUSTFLAGS="$$(printf -- '-C\037target-feature=+crt-static$(1)')" \
	$(CARGO) build $(LOCKED) --release --target $(RELEASE_TARGET)
# Profile-guided optimization takes another build, and saves a fifth of the nodes' processor time.
# `PGO=` turns it off.
PGO ?= 1
PROFILE := target/profile/balsa.profdata
# Without warnings about code that has changed since.
USE_PROFILE = \037-C\037profile-use=$(CURDIR)/$(PROFILE)\037-C\037llvm-args=-no-pgo-warn-mismatch
BUILD_RELEASE = $(call BUILD_WITH,$(if $(PGO),$(USE_PROFILE)))
release: setup-sbom installed-modules $(if $(PGO),$(PROFILE)) ## Build a static release binary
	$(call say,building the release binary (many minutes the first time))
	@$(BUILD_RELEASE) -p balsa -p balsa-etcd-import
	@install -p -m 644 $(INSTALLED_WASM) "$(TARGET_DIR)/$(RELEASE_TARGET)/release/"
	@.ci/sbom "$(TARGET_DIR)/$(RELEASE_TARGET)/release" etcd $(PARTS)
	@ls -l "$(RELEASE)"

# A new profile causes a complete build. An old one still fits all code that has not changed.
$(PROFILE): Cargo.lock .ci/profile target/profile/compiler | setup-profile ledger-module
	$(call say,building the binary that measures what nodes do (many minutes))
	@$(call BUILD_WITH,\037-C\037profile-generate) --target-dir target/profile \
		-p balsa -p balsa-bench
	@.ci/profile target/profile/$(RELEASE_TARGET)/release $@ "$(LEDGER)"

# Changes with the compiler.
.PHONY: always
target/profile/compiler: always | setup
	@mkdir -p target/profile
	@rustc --version | cmp -s - $@ || rustc --version >$@

# BALSA_BINARY=FILE packages another static binary.
.PHONY: package
package: $(if $(BALSA_BINARY),,release) ## Build a tarball, a .deb and the Helm chart
	$(call say,building the packages in $(TARGET_DIR)/packages)
	@rm -f "$(TARGET_DIR)"/packages/balsa[-_]*.* "$(TARGET_DIR)/packages/SHA256SUMS"
	@node/package/build "$(or $(BALSA_BINARY),$(RELEASE))" "$(TARGET_DIR)/packages"
	@ls -l "$(TARGET_DIR)/packages"

images: ## Build both container images in Docker
	@docker/build.sh

.PHONY: npm-packages
npm-packages: # Pack balsa-client and balsa-sdk
	@.ci/setup typescript
	@mkdir -p "$(TARGET_DIR)/packages"
	@cd sdk/typescript && PATH="$$PATH:$(CURDIR)/target/venv/bin" npm pack --loglevel=warn \
		-w client -w module --pack-destination "$(TARGET_DIR)/packages"

VERSION = $(shell sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml)
.PHONY: dist
dist: docs package ## Build all files of a release, in target/packages
	@$(SUBMAKE) npm-packages
	@tar --create --gzip --sort=name --owner=0 --group=0 --numeric-owner \
		--file "$(TARGET_DIR)/packages/balsa-site-$(VERSION).tar.gz" -C "$(TARGET_DIR)" site
	@cd "$(TARGET_DIR)/packages" && sha256sum balsa* >SHA256SUMS && cat SHA256SUMS

# .ci/publish lists the parts. PUBLISH_ARGS are its options.
publish-%: always
	@.ci/publish $* $(PUBLISH_ARGS)

.PHONY: images-from-binary
images-from-binary: release # Build both images with the binary of `make release`
	@docker/build.sh --binary "$(RELEASE)"

# The flag applies only to the last step, so that no library is compiled again.
.PHONY: static
static: setup-sbom installed-modules # Link the debug binary statically, for images
	$(call say,building a static balsa (several minutes the first time))
	@$(CARGO) rustc $(LOCKED) $(BALSA) --bin balsa -- -C target-feature=+crt-static
	@mkdir -p "$(TARGET_DIR)/static"
	@cp "$(TARGET_DIR)/debug/balsa" "$(TARGET_DIR)/static/balsa.new"
	@mv "$(TARGET_DIR)/static/balsa.new" "$(TARGET_DIR)/static/balsa"
	@install -m 644 $(INSTALLED_WASM) "$(TARGET_DIR)/debug/balsa.d" "$(TARGET_DIR)/static/"
	@SBOM_FEATURES=$(TESTING) .ci/sbom "$(TARGET_DIR)/static" etcd $(PARTS)

.PHONY: static-etcd
static-etcd: static # Put etcd's tool beside that binary
	@$(CARGO) rustc $(LOCKED) $(ETCD_IMPORT) --bin balsa-etcd-import -- \
		-C target-feature=+crt-static
	@install -s "$(TARGET_DIR)/debug/balsa-etcd-import" "$(TARGET_DIR)/static/"

# --- The site -------------------------------------------------------------------------------------

# Apart from target/doc, which also has the private items and other crates.
RUSTDOC_DIR := $(TARGET_DIR)/rustdoc
.PHONY: docs
docs: setup-docs ## Build the manual as a site with search, in target/site
	$(call say,building the site (minutes the first time))
	@$(CARGO) doc $(LOCKED) --no-deps --target-dir "$(RUSTDOC_DIR)" -p balsa-sdk -p balsa-build
	@.ci/site "$(RUSTDOC_DIR)/doc" "$(TARGET_DIR)/site"

# --- Tests ----------------------------------------------------------------------------------------

# docs/internals/testing.md explains the tiers and their phases. With TEST_ARGS, which are those of
# `cargo test`, only those tests run.
ALL ?= $(KUBERNETES)
WIDER = wider tiers: 'make test ALL=1' as in CI, which installs its tools, and 'make test-long'
test: ## Run the unit and smoke tests; ALL=1 runs all tests of CI, and installs tools
	@$(if $(ALL)$(TEST_ARGS),,CI= BALSA_NOTE="$(WIDER)") .ci/report $(SUBMAKE) \
		$(if $(TEST_ARGS),test-cargo,$(if $(ALL),test-phases,test-basics))

test-basics: setup-wasm
	@$(call together,phase-rust-modules phase-test-build)
	@$(SUBMAKE) phase-test-units

# Without a compiler, all other gaps are named too. With one, tools are installed during the build.
TEST_TOOLS := build modules test etcd manifests
test-phases:
	@.ci/setup build wasm || .ci/setup $(TEST_TOOLS)
	@$(call together,phase-test-tools phase-static)
	@$(call in_turn,test-first test-second test-last)

# $(call with,PROBE,TOOL,WHAT) COMMAND: skips the command if the probe fails.
with = $(1) >/dev/null 2>&1 || { echo "==> SKIPPED: without $(2): $(3)"; exit; };
with_python = $(call with,test -e target/venv/ready,Python,$(1))
# $(call npm_run,WHAT) SCRIPT. Node.js may be that of .ci/setup.
npm_run = $(call with,test -e sdk/typescript/node_modules/.ready,Node.js,$(1)) \
	PATH="$$PATH:$(CURDIR)/target/venv/bin" NO_COLOR=1 npm --prefix sdk/typescript run --silent

# If one target fails, the others continue. Without MAKEFLAGS, `-j` reaches neither cargo nor later
# calls of make.
SUBMAKE = env -u MAKEFLAGS -u MFLAGS $(MAKE) --no-print-directory
in_turn = $(SUBMAKE) -k $(1)
together = $(SUBMAKE) -k -j $(1)
# Makes a target, and prints its time for .ci/run.
phase-%: always
	@begun=$$(date +%s); result=passed; $(NICE) $(SUBMAKE) $* || result=FAILED; \
		echo; echo "==> phase $* $$result in $$(($$(date +%s) - begun)) s"; [ $$result = passed ]
# These take only the processor time that the tests beside them leave.
$(addprefix phase-,test-manifests test-seeds $(if $(ALL),test-build previous)): NICE = nice -n 19

.PHONY: $(addprefix test-,basics phases first patient second clients last tools build units)
.PHONY: $(addprefix test-,clusters alone seeds cargo beside)
test-first:
	@$(call together,test-patient phase-test-beside)
test-patient:
	@$(call in_turn,phase-test-build phase-previous phase-test-units)
test-second:
	@$(call together,phase-test-clusters test-clients)
test-clients:
	@$(call in_turn,phase-test-etcd-built phase-test-typescript-built phase-test-docs-built)
test-last:
	@$(call together,phase-test-alone phase-test-manifests phase-test-seeds)

test-tools:
	@.ci/setup $(TEST_TOOLS)
	@$(SUBMAKE) phase-modules $(if $(ALL),kubernetes)

# Packages with `test = false`, which `--lib` and `--bins` would ignore.
UNTESTED = $(shell grep -h -m 1 '^name = ' /dev/null \
	$$(grep -lsx 'test = false' */*/Cargo.toml */*/*/Cargo.toml | grep -E '^(modules|node|sdk)/') | \
	cut -d '"' -f 2)
UNITS = --lib --bins $(addprefix --exclude ,$(UNTESTED))
BASICS = $(UNITS) --test host --test smoke
# These need nginx or S3.
WITHOUT_SERVERS := --skip proxied:: --skip buckets::

test-build:
	$(call say,building the tests (several minutes the first time))
	@$(CARGO) test $(LOCKED) --workspace --no-run $(if $(ALL),,$(BASICS))

# Unit tests share compiled modules, as the nodes of other tests do.
TEST_RUST = CARGO="$(CARGO)" BALSA_TEST_COMPILED="$(TARGET_DIR)/tmp/compiled" \
	.ci/test-rust $(LOCKED)

test-units:
	$(call say,running the unit $(if $(ALL),,and smoke )tests)
	@$(TEST_RUST) $(if $(ALL),$(UNITS),$(BASICS) -- $(WITHOUT_SERVERS)); status=$$?; \
		$(TEST_RUST) --doc $(addprefix --exclude ,$(UNTESTED)) && exit $$status

test-clusters:
	$(call say,running the tests with real clusters)
	@$(if $(ALL),$(WITH_PREVIOUS)) $(TEST_RUST) --test '*' -- \
		--skip alone:: --skip fixed:: $(if $(ALL),,--skip released::)

test-alone:
	$(call say,running the tests that need the whole machine)
	@$(TEST_RUST) --test cluster alone::

test-seeds:
	$(call say,simulating the fixed seeds)
	@$(TEST_RUST) --test seeds fixed::

test-cargo: $(if $(ALL),test-tools,rust-modules)
	@$(TEST_RUST) $(TEST_ARGS)

# Without the tests that repeat a run with many inputs or faults. TEST_ARGS are those of the test
# programs, such as a part of a test's path.
test-quick: rust-modules ## Run most unit tests, and no nodes
	$(call say,running the unit tests)
	@CI= .ci/report env $(TEST_RUST) $(UNITS) -- $(WITHOUT_SERVERS) \
		$(patsubst %,--skip %::,fuzz garbage crash) $(TEST_ARGS)

# With TEST_ARGS, which are those of the test programs, only the first part runs.
LONG := rust-long typescript-long rustdoc format-2 format-3 kubernetes-long etcd-long package \
	databases platforms bare
test-long: ## Run the long tests that `make test ALL=1` leaves out
	@.ci/report $(call in_turn,$(addprefix phase-test-,$(if $(TEST_ARGS),rust-long,$(LONG))))

# Other ignored tests measure, and have no `long::` in their path.
.PHONY: test-rust-long
test-rust-long: setup-test setup-long modules previous simulator
	$(call say,running the long tests)
	@$(WITH_PREVIOUS) BALSA_SIMULATOR="$(SIMULATOR)" \
		$(TEST_RUST) --tests -- --ignored long:: $(TEST_ARGS)

.PHONY: test-bare
test-bare: setup # Run `make test` and `make check` in a bare Debian, without root
	@.ci/bare

.PHONY: test-platforms
test-platforms: modules # Run the engine's tests for arm64, and type-check the binary for macOS
	$(call say,testing other platforms (several minutes the first time))
	@.ci/setup platforms
	@CARGO="$(CARGO)" LOCKED="$(LOCKED)" .ci/platforms

# docs/internals/simulator.md describes the variables.
SEEDS ?= $(if $(SCENARIO),1,1-100)
simulate: simulator $(if $(ETCD),modules) ## Simulate clusters under faults: SEEDS=1-100, MINUTES=, SCENARIO=all, LOG=info, BUG=, ETCD=1, EFFECTS=1
	@"$(SIMULATOR)" "$(SEEDS)" $(addprefix --minutes=,$(MINUTES)) $(addprefix --scenario=,$(SCENARIO)) \
		$(addprefix --log=,$(LOG)) $(addprefix --bug=,$(BUG)) $(if $(EFFECTS),--effects) \
		$(if $(ETCD),"--etcd=$(BALSA_MODULES_DIR)/etcd.wasm")

SIMULATOR := $(TARGET_DIR)/simulation/balsa-simulator
.PHONY: simulator
simulator: setup
	$(call say,building the simulator (a quarter of an hour the first time))
	@$(CARGO) build $(LOCKED) --profile simulation -p balsa-simulator

# Exit status 77: this machine cannot run them, and the log says why.
test-beside:
	$(call say,running the tests on Kubernetes; their output is in $(TARGET_DIR)/kubernetes.log)
	@unset MAKEFLAGS MFLAGS; \
		timeout --kill-after=2m 55m $(TEST_ON_KUBERNETES) >"$(TARGET_DIR)/kubernetes.log" 2>&1 && \
		status=0 || status=$$?; \
		cat "$(TARGET_DIR)/kubernetes.log"; [ $$status = 0 ] || [ $$status = 77 ]

PREVIOUS := $(TARGET_DIR)/previous
WITH_PREVIOUS = BALSA_PREVIOUS_BINARY="$$(cat "$(PREVIOUS)/path")"
.PHONY: previous
previous: setup # Build the newest release's binary, for the tests that compare with it
	$(call say,building a release's binary (minutes the first time))
	@CARGO="$(CARGO)" CARGO_TARGET_DIR="$(TARGET_DIR)" .ci/previous "$(PREVIOUS)" $(RELEASED)

.PHONY: test-released test-format-2 test-format-3
test-released: previous modules # Compare with the newest release, or with the commit RELEASED
	@$(WITH_PREVIOUS) $(TEST_RUST) --test cluster -- released:: $(TEST_ARGS)

# Only this release needs a conversion of its data, and lacks an apply version.
test-format-2: # Compare with the release of data format 2
	@$(SUBMAKE) test-released RELEASED=0670b9a TEST_ARGS="--include-ignored --skip long:: stream_keys::"

test-format-3: # Compare with the first release of data format 3
	@$(SUBMAKE) test-released RELEASED=c2421df8

.PHONY: kubernetes
kubernetes: # Install kind, and build the image of its nodes
	$(call say,building the image of kind's nodes (minutes the first time))
	@timeout --kill-after=10 30m k8s/tests/kind/run --prepare || [ $$? = 77 ]

# BALSA_BINARY=FILE tests another binary. KUBERNETES_ARGS are those of k8s/tests/kind/run.
TEST_ON_KUBERNETES = env BALSA_BINARY="$(or $(BALSA_BINARY),$(TARGET_DIR)/static/balsa)" \
	k8s/tests/kind/run $(KUBERNETES_ARGS)
.PHONY: test-kubernetes
test-kubernetes: $(if $(BALSA_BINARY),,static) # Run the tests on a kind cluster
	@$(TEST_ON_KUBERNETES)

.PHONY: test-kubernetes-long
test-kubernetes-long: previous $(if $(BALSA_BINARY),,static-etcd) # Run the long tests on kind and Docker
	@$(TEST_ON_KUBERNETES) --long || [ $$? = 77 ]

.PHONY: test-helm
test-helm: $(if $(BALSA_BINARY),,static) # Install and upgrade the Helm chart on a kind cluster
	@$(TEST_ON_KUBERNETES) adopt helm || [ $$? = 77 ]

.PHONY: test-kind-on-balsa
test-kind-on-balsa: $(if $(BALSA_BINARY),,static-etcd) # Run a kind cluster with Balsa as its etcd
	@$(TEST_ON_KUBERNETES) etcd || [ $$? = 77 ]

# $(call pytest,SECONDS): with that limit for each test. It prints the times from 5 ms on.
pytest = target/venv/bin/python -B -m pytest -q -ra --durations=0 --timeout=$(1) \
	-p no:cacheprovider -p no:asyncio

# BALSA_BINARY=FILE tests another binary. TEST_ETCD_ARGS are those of pytest.
.PHONY: test-etcd test-etcd-built test-etcd-long etcd-import
test-etcd: setup-etcd modules etcd-import $(if $(BALSA_BINARY),,build) # Test the module etcd
test-etcd test-etcd-built:
	$(call say,testing the module etcd)
	@$(call with_python,the module etcd) \
		$(call pytest,900) modules/etcd/tests -m "not long" $(TEST_ETCD_ARGS)

# A debug build is too slow for the timeouts in etcd's tests.
test-etcd-long: setup-etcd-long modules etcd-import $(if $(BALSA_BINARY),,release)
	@$(SUBMAKE) previous RELEASED=c2421df8
	$(call say,running the long tests of the module etcd)
	@$(WITH_PREVIOUS) BALSA_BINARY="$(or $(BALSA_BINARY),$(RELEASE))" \
		$(call pytest,14400) modules/etcd/tests -m long $(TEST_ETCD_ARGS)

etcd-import: setup
	@$(CARGO) build $(LOCKED) $(ETCD_IMPORT)

# BALSA_BINARY=FILE tests another binary. TEST_TYPESCRIPT_ARGS are those of vitest.
.PHONY: test-typescript test-typescript-built test-typescript-long
test-typescript test-typescript-long: setup-test modules $(if $(BALSA_BINARY),,build)
test-typescript test-typescript-built:
	$(call say,testing sdk/typescript)
	@$(call npm_run,sdk/typescript) test -- $(TEST_TYPESCRIPT_ARGS)

test-typescript-long:
	$(call say,running the long tests of sdk/typescript)
	@$(call npm_run,sdk/typescript) test-long -- $(TEST_TYPESCRIPT_ARGS)

# TEST_PACKAGE_ARGS are those of pytest.
.PHONY: test-package
test-package: setup-package $(if $(BALSA_BINARY),,static-etcd) # Test the ways to install Balsa
	$(call say,testing the packages)
	@PYTHONDONTWRITEBYTECODE=1 $(call pytest,14400) \
		-o tmp_path_retention_policy=failed node/tests/installed $(TEST_PACKAGE_ARGS)

# BALSA_BINARY=FILE tests another binary. TEST_DATABASES_ARGS are those of pytest.
.PHONY: test-databases
test-databases: $(if $(BALSA_BINARY),,build) # Load exports into PostgreSQL and DuckDB
	$(call say,testing with PostgreSQL and DuckDB)
	@.ci/setup databases
	@$(call pytest,1800) node/tests/databases $(TEST_DATABASES_ARGS)

.PHONY: test-dist
test-dist: setup-package # Take the tour with the tarball that `make dist` has written
	@BALSA_PACKAGES="$(TARGET_DIR)/packages" $(call pytest,3600) node/tests/installed/test_tour.py

.PHONY: test-docs test-docs-built
test-docs: setup-test
test-docs test-docs-built: # Search the site in a browser
	@$(call with_python,the site) $(SUBMAKE) docs
	$(call say,testing the site)
	@$(call with_python,the site) PYTHONDONTWRITEBYTECODE=1 $(call pytest,900) node/tests/site

# TEST_MANIFESTS_ARGS are those of pytest.
.PHONY: test-manifests
test-manifests: setup-manifests default-module # Test manifests and scripts without a cluster
	$(call say,testing the manifests)
	@$(call with_python,manifests and scripts) \
		PYTHONDONTWRITEBYTECODE=1 PATH="$(CURDIR)/target/venv/bin:$$PATH" \
		$(call pytest,900) k8s/tests .ci/tests docker/tests node/bench/tests $(TEST_MANIFESTS_ARGS)

check: ## Check formatting, dependencies, lints and documentation; changes nothing
	@.ci/report $(SUBMAKE) checks

# $(call is_current,SCRIPT,CHECKSUM,TARGET)
is_current = $(1) | cmp -s - $(2) || \
	{ echo "error: a committed module is stale; run 'make $(3)'"; status=1; };
.PHONY: check-built
check-built:
	$(call say,committed modules)
	@status=0; $(call is_current,kvstore-wasm/sources,kvstore-wasm/sources.sha256,shipped-module) \
		$(call is_current,$(RUNTIME)/sources,$(RUNTIME)/sources.sha256,typescript-runtime) \
		exit $$status

.PHONY: checks check-sources check-scripts check-rust test-rustdoc
checks:
	@$(call in_turn,check-built check-sources)

check-sources: setup-check setup-modules
	@$(call together,phase-check-scripts phase-check-rust)

check-scripts:
	$(call say,version and features)
	@.ci/version --check
	@$(call with_python,features) target/venv/bin/python .ci/features
	$(call say,the manual)
	@$(call with_python,the manual) target/venv/bin/python .ci/manual
	$(call say,Python and JavaScript)
	@$(call with_python,the lints of Python and JavaScript) target/venv/bin/python .ci/lint
	$(call say,TypeScript)
	@$(call npm_run,the lints of TypeScript) check

check-rust: export PATH := $(CURDIR)/target/tools/cargo-deny/bin:$(PATH)
check-rust:
	$(call say,formatting)
	@$(call with,$(CARGO) fmt --version,rustfmt,formatting) $(CARGO) fmt --all --check
	$(call say,licences and duplicates)
	@$(call with,cargo-deny --version,cargo-deny,licences and duplicates) \
		cargo-deny $(LOCKED) check -c .ci/deny.toml licenses bans sources
	$(call say,lints)
	@$(call with,$(CARGO) clippy --version,clippy,the lints of Rust) \
		$(CARGO) clippy $(LOCKED) --workspace --all-targets -- -D warnings
	$(call say,the runtime of TypeScript)
	@$(call with,$(CARGO) fmt --version,rustfmt,its formatting) \
		$(CARGO) fmt --manifest-path $(RUNTIME)/Cargo.toml --check
	@$(call with,cargo-deny --version,cargo-deny,its licences) cargo-deny $(LOCKED) -L error \
		--manifest-path $(RUNTIME)/Cargo.toml check -c .ci/deny.toml licenses bans sources
	@$(call with,{ $(CARGO) clippy --version && $(IN_C) compiler; },clippy or clang,its lints) \
		$(RUNTIME)/cargo clippy $(LOCKED) -- -D warnings
	$(call say,documentation of the SDK)
	@$(CHECK_DOCS) -p balsa-sdk -p balsa-build -p balsa-features --features balsa-features/testing

CHECK_DOCS = RUSTDOCFLAGS="-D warnings -A rustdoc::private_intra_doc_links" \
	$(CARGO) doc $(LOCKED) --no-deps --document-private-items
test-rustdoc: setup # Check the documentation of all crates
	@$(CHECK_DOCS) --workspace

.PHONY: audit
audit: ## Check the dependencies for known vulnerabilities; needs a network
	@.ci/audit

BENCH = PATH="$(dir $(RELEASE)):$$PATH" node/bench/scripts/bench \
	--build "release, $(if $(PGO),with,without) PGO"
# One command for both, so that dependencies have the same features and are compiled once.
BUILD_BENCH = $(BUILD_RELEASE) -p balsa -p balsa-etcd-import -p balsa-bench
bench: release ## Compare Balsa with etcd and PostgreSQL on this machine (90 minutes)
	@$(BUILD_BENCH)
	@$(BUILD_WASM) -p relay -p hostile
	@$(BENCH) --ledger "$(LEDGER)" --etcd-module "$(ETCD_WASM)" \
		--relay "$(BALSA_MODULES_DIR)/relay.wasm" --hostile "$(BALSA_MODULES_DIR)/hostile.wasm" \
		$(BENCH_ARGS)

.PHONY: bench-typescript
bench-typescript: release setup-test # Compare booking in TypeScript with the one in Rust
	@$(BUILD_BENCH)
	@$(BUILD_WASM) -p booking
	@PATH="$(dir $(RELEASE)):$$PATH:$(CURDIR)/target/venv/bin" \
		node/bench/scripts/bench-typescript "$(BALSA_MODULES_DIR)" $(BENCH_ARGS)

.PHONY: bench-tables
bench-tables: release setup-wasm # Compare import with single commands, and export with a backup
	@PATH="$(dir $(RELEASE)):$$PATH" node/bench/scripts/bench-tables $(BENCH_ARGS)

.PHONY: bench-history
bench-history: release setup-wasm # Compare the search for a rule's breach with a plain replay
	@PATH="$(dir $(RELEASE)):$$PATH" node/bench/scripts/bench-history $(BENCH_ARGS)

# Both without PGO. BASELINE=FILE compares with another binary than the newest release.
.PHONY: bench-cold
bench-cold: setup-wasm # Measure a state of ten times a node's memory; needs root
	@$(BUILD_WASM) -p ledger -p opener
	@$(call BUILD_WITH,) -p balsa -p balsa-etcd-import -p balsa-bench
	@$(if $(BASELINE),,OPTIMIZED=1 CARGO="$(CARGO)" CARGO_TARGET_DIR="$(TARGET_DIR)" \
		.ci/previous "$(PREVIOUS)-release")
	@PATH="$(dir $(RELEASE)):$$PATH" node/bench/scripts/bench-cold --modules "$(BALSA_MODULES_DIR)" \
		--baseline "$(or $(BASELINE),$$(cat "$(PREVIOUS)-release/path"))" $(BENCH_ARGS)

.PHONY: bench-swap
bench-swap: release setup-wasm # Measure how clients are affected when a module changes
	@$(BUILD_BENCH)
	@$(call build_wasm_in,$(WASM_DIR)/rewrite) -p $(DEFAULT_MODULE) -p hostile \
		--features $(DEFAULT_MODULE)/rewrite
	@$(BENCH) --swap "$(WASM_DIR)/rewrite/wasm32-wasip1/wasm" $(BENCH_ARGS)

.PHONY: bench-live
bench-live: release # Measure what 10 000 idle live queries cost
	@$(BUILD_BENCH)
	@$(BENCH) --loads live $(BENCH_ARGS)

.PHONY: bench-fuzz
bench-fuzz: release # Compare the rate of `balsa module fuzz` with that of the engine alone
	@$(BUILD_BENCH)
	@for module in ledger lock queue; do \
		"$(dir $(RELEASE))balsa-bench" fuzz "$(BALSA_MODULES_DIR)/$$module.wasm" $(BENCH_ARGS) \
			|| exit; \
	done

# SOAK_ARGS are those of `node/bench/scripts/soak`.
.PHONY: soak
soak: release ## Look for leaks and losses in three nodes under load and kills (two hours)
	@$(BUILD_BENCH)
	@$(BUILD_WASM) -p relay
	@PATH="$(dir $(RELEASE)):$$PATH" node/bench/scripts/soak \
		--modules "$(BALSA_MODULES_DIR)" $(SOAK_ARGS)

clean: ## Delete everything that was built; the data of local clusters (.balsa) stays
	@$(CARGO) clean
	@rm -rf target
