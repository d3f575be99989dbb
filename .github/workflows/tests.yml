# What .ci/run does, all tests on Kubernetes and of the site, and `make test` on arm64, as jobs.
name: tests
on:
  push:
    branches: [main]
  pull_request:
  workflow_call:
permissions:
  contents: read

jobs:
  test:
    strategy:
      fail-fast: false
      matrix:
        targets:
          - check
          - test-manifests test-docs
          - test-tools test-units test-seeds
          - test-tools previous test-clusters test-alone
          - test-etcd test-typescript
          - test-kubernetes
    name: ${{ matrix.targets }}
    uses: ./.github/workflows/make.yml
    with:
      targets: ${{ matrix.targets }}

  arm64:
    uses: ./.github/workflows/make.yml
    with: {make: make, targets: test, runner: ubuntu-24.04-arm}
