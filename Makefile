# What people type; `make help` lists it. Each target installs and builds what it needs.

help:
	@echo "Balsa. To start: make run"
	@awk -F ':.*## ' '/^## / { print "\n" substr($$0, 4) } NF == 2 && /^[a-z]/ { \
		sub(/%/, "NAME", $$1); printf "  make %-11s %s\n", $$1, $$2 }' Makefile

## Build and run
run:        ## Start and check three nodes, until Ctrl-C. RUN_DIR=.balsa PORT=6000
build:      ## Build the binary, target/debug/balsa
modules:    ## Build all wasm modules; that in C only with clang
docs:       ## Build the manual as a site with search, in target/site
setup:      ## Install missing dependencies (compiler, Rust)
clean:      ## Delete everything that was built; the data of local clusters (.balsa) stays

## Test (docs/internals/testing.md)
test:       ## Run the unit and smoke tests; ALL=1 runs all tests of CI, and installs tools
test-quick: ## Run most unit tests, and no nodes
test-long:  ## Run the long tests that `make test ALL=1` leaves out
test-%:     ## Run one part of the tests, such as test-etcd, test-typescript or test-kubernetes
check:      ## Check formatting, dependencies, lints and documentation; changes nothing
audit:      ## Check the dependencies for known vulnerabilities; needs a network
simulate:   ## Simulate clusters under faults (docs/internals/testing.md#the-simulator). SEEDS=1-100

## Measure (docs/internals/testing.md#benchmarks)
bench:      ## Compare Balsa with etcd and PostgreSQL on this machine (three hours)
bench-%:    ## Or cold, fuzz, history, live, migrate, release, review, swap, tables, trial, typescript
soak:       ## Look for leaks and losses in three nodes under load and kills (two hours)

## Release (docs/internals/releasing.md)
release:    ## Build a static release binary
package:    ## Build a tarball, a .deb, the symbol file and the Helm chart
images:     ## Build both container images in Docker
dist:       ## Build all files of a release, in target/packages

# The recipes lie with their things, and find make's variables in their environment. The names that
# are not listed above are single steps, which a document, a workflow or an error asks for.
run build simulate release static static-etcd previous: ; @node/recipes $@
modules rust-modules etcd-module shipped-module typescript-runtime booking-page:
	@modules/recipes $@
docs package dist images-from-binary npm-packages: ; @node/dev/package/recipes $@
bench soak: ; @node/dev/bench/recipes $@
bench-%: ; @node/dev/bench/recipes $@
test test-quick test-long: ; @.ci/phases $@
test-%: ; @.ci/phases $@
phase-%: ; @.ci/together $*
check check-built check-scripts check-rust: ; @.ci/check $@
audit: ; @.ci/audit
setup: ; @.ci/setup build
setup-%: ; @.ci/setup build $*
images: ; @docker/build.sh
publish-%: ; @.ci/publish $* $(PUBLISH_ARGS)
clean: ; @$(or $(CARGO),cargo) clean && rm -rf target

# Cargo and the recipes decide what is stale.
MAKEFLAGS += --always-make
# Rust may have just been installed, and not be in the caller's PATH yet.
export PATH := $(PATH):$(or $(CARGO_HOME),$(HOME)/.cargo)/bin
