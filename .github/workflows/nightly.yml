# `make audit`, the parts of `make test-long`, `make test` with stable Rust, and the TypeScript
# tests with the oldest Node.js that users may have, as parallel jobs.
name: nightly
on:
  schedule:
    - cron: 17 2 * * *
  workflow_dispatch:
permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        targets:
          - audit
          - test-seeds test-rust-long
          - test-typescript-long test-rustdoc test-docs
          - test-kubernetes
          - test-kubernetes-long
          - test-etcd-long
          - test-package
          - test-databases
          - test-review
          - test-platforms
          - test-bare
    name: ${{ matrix.targets }}
    uses: ./.github/workflows/make.yml
    with:
      targets: ${{ matrix.targets }}

  # Not among the tests of each commit, which a new release of Rust should not break.
  stable:
    uses: ./.github/workflows/make.yml
    with: {make: make, targets: test, image: "docker.io/library/rust:1-bookworm"}

  oldest-node:
    uses: ./.github/workflows/make.yml
    with: {node: "20", targets: SYSTEM_NODE=1 test-typescript}
