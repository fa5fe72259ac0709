name: CI

on:
  push:
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:
    inputs:
      area:
        description: Area or piece for `cargo xtask long` (leave empty to run all)
        type: string

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}-${{ inputs.area }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

defaults:
  run:
    shell: bash

jobs:
  xtask:
    strategy:
      fail-fast: false
      matrix:
        task:
          - ${{ (github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && 'long' || 'check' }}
        shard: ${{ fromJSON((github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && '[1, 2, 3, 4, 5, 6, 7, 8]' || '[1]') }}
    name: ${{ matrix.task == 'long' && format('long {0}', matrix.shard) || 'check' }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.task == 'long' && 300 || 35 }}
    container:
      # Debian rather than the runner's Ubuntu, because Corral's test guests boot Debian's kernel package.
      # The Rust version is pinned so that a new clippy lint cannot fail an unrelated change.
      image: rust:1.100-bookworm
      # --privileged: the chaos and packaging tests create namespaces and mounts, as root.
      # --init: tests wait for killed servers to disappear, so orphaned processes must be reaped.
      # --volume: the packaging tests keep overlayfs upper layers in /tmp, which cannot itself be on overlayfs.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          # packaging/reproduce needs the full history.
          fetch-depth: 0
          persist-credentials: false
      - name: Trust the checkout, which belongs to the runner's user
        run: git config --global --add safe.directory "$GITHUB_WORKSPACE"

      - run: rustup component add clippy rustfmt
      - uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: "25"
      - uses: actions/setup-go@v7
        with:
          go-version: "1.27"
          cache: false
      - uses: actions/setup-node@v7
        with:
          node-version: "26"
          package-manager-cache: false
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .github/install-toolchains python gcc cmake maven

      - name: Install test dependencies
        run: .ci/install ${{ matrix.task }}

      - name: cargo xtask check
        if: matrix.task == 'check'
        run: cargo xtask check

      # The workflow cannot commit its results, so the cache keeps its place in the rotation.
      - if: github.event_name == 'schedule'
        uses: actions/cache/restore@v5
        with:
          path: testing/long-checks.txt
          key: long-${{ matrix.shard }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: long-${{ matrix.shard }}-

      - name: cargo xtask long
        if: matrix.task == 'long'
        env:
          AREA: ${{ inputs.area }}
          SHARD: ${{ matrix.shard }}/${{ strategy.job-total }}
          MODE: ${{ github.event_name == 'schedule' && '--budget=1h' || '--force' }}
        run: |
          # An unknown area is an error, but a small area may leave this shard empty.
          cargo xtask long --list ${AREA:+"$AREA"} >/dev/null
          if cargo xtask long --list --shard "$SHARD" ${AREA:+"$AREA"}; then
            cargo xtask long "$MODE" --shard "$SHARD" ${AREA:+"$AREA"}
          fi

      - if: github.event_name == 'schedule' && !cancelled()
        uses: actions/cache/save@v5
        with:
          path: testing/long-checks.txt
          key: long-${{ matrix.shard }}-${{ github.run_id }}-${{ github.run_attempt }}

  macos:
    name: libraries on macOS
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: macos-15
    timeout-minutes: 35
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal --no-self-update
      - run: cargo +1.100 check --locked -p zabra-shell
      # The examples in the docs run the client and the recipes against embedded servers.
      - run: cargo +1.100 test --locked --doc -p zabra-client -p zabra-recipes -p zabra-embedded
