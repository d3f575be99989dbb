# `make audit`, and the parts of `make test-long` as parallel jobs.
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
          - test-rust-long
          - test-typescript-long test-rustdoc
          - test-tools test-format-2 test-format-3
          - test-kubernetes-long
          - test-etcd-long
          - test-package
          - test-databases
          - test-platforms
          - test-bare
    name: ${{ matrix.targets }}
    uses: ./.github/workflows/make.yml
    with:
      targets: ${{ matrix.targets }}
