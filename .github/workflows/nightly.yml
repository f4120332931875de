# Runs the gate and each stage of the long checks every night.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    strategy:
      fail-fast: false
      matrix:
        command:
          - run
          - nightly lints
          - nightly slow
          - nightly crashes
          - nightly simulation
          - nightly upgrades
          - nightly bench
          - nightly years
          - nightly stores
          - nightly scenario
          - nightly http
          - nightly packages
          - nightly official
          - nightly embedding
          - nightly fuzz
    runs-on: ubuntu-24.04
    container:
      image: rust:1.100-bookworm
      # The tests need io_uring, namespaces and loop devices, which a container lacks by default.
      options: --privileged --init
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v5
        with:
          # The releases are built from their commits.
          fetch-depth: 0
          persist-credentials: false
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD"
      - run: .ci/apt python3-venv dpkg-dev iproute2 strace
      - run: .ci/${{ matrix.command }}
