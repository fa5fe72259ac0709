# Fails when ZooKeeper has a release that the tests do not use yet. See "Follow new releases" in CONTRIBUTING.md.
name: Versions

on:
  schedule:
    - cron: "41 5 * * 1"
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  versions:
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.100 --profile minimal --no-self-update
      - run: cargo +1.100 xtask versions | tee >(sed 's/^/    /' >>"$GITHUB_STEP_SUMMARY")
