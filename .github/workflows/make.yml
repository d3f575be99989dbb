# Runs make for the other workflows.
name: make
on:
  workflow_call:
    inputs:
      targets:
        description: The arguments of make
        type: string
        required: true
      make:
        description: The command, by default that for the tests of CI, of which none may be skipped
        type: string
        default: .ci/report make -k ALL=1
      image:
        type: string
        default: docker.io/library/rust:1.95-bookworm
      runner:
        type: string
        default: ubuntu-24.04
      node:
        description: The version of Node.js
        type: string
        default: "24"
      artifact:
        description: The name under which target/packages is kept
        type: string
        default: ""
permissions:
  contents: read

jobs:
  make:
    runs-on: ${{ inputs.runner }}
    # The tests take tools from Debian 12. They start a Docker engine, with its files in /var/tmp.
    container:
      image: ${{ inputs.image }}
      options: --init --privileged --cgroupns host --shm-size 1g --volume /var/tmp
    env:
      CARGO_INCREMENTAL: 0
      BALSA_IMAGE: ${{ inputs.artifact && format('ghcr.io/{0}', github.repository) }}
    steps:
      - uses: actions/checkout@v6
        # Tests build earlier releases.
        with: {fetch-depth: 0, persist-credentials: false}
      - uses: actions/setup-node@v6
        with: {node-version: "${{ inputs.node }}"}
      - uses: mamba-org/setup-micromamba@v2
        with: {init-shell: none}
      - run: git config --system safe.directory '*' && apt-get update
      - run: ${{ inputs.make }} LOCKED=--locked ${{ inputs.targets }}
      - if: inputs.artifact
        uses: actions/upload-artifact@v6
        with:
          name: ${{ inputs.artifact }}
          path: target/packages
          if-no-files-found: error
