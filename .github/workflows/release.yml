# Builds and publishes a release when its tag is pushed. A manual run publishes nothing. CONTRIBUTING.md has the steps.
name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  build:
    strategy:
      matrix:
        include:
          # All package types.
          - runner: ubuntu-24.04
            files: dist/*
            examples: zabra corral python
          # Corral runs only on x86-64. The files without an architecture come from the other job.
          - runner: ubuntu-24.04-arm
            kinds: tarball debian image python installer
            examples: zabra python
            files: |
              dist/*aarch64*
              dist/*arm64*
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 180
    container:
      # Debian 12 and its C compiler determine the oldest libraries that the packages need.
      image: rust:1.100-bookworm
      # The examples run in namespaces. The image's test keeps overlayfs layers in /tmp.
      options: --privileged --init --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
          persist-credentials: false
      - name: Set up the build
        run: |
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
          apt-get update -qq
          DEBIAN_FRONTEND=noninteractive apt-get install -y -qq iproute2 jq libgssapi-krb5-2
      - uses: mamba-org/setup-micromamba@v3
        with:
          init-shell: none
      - run: .github/install-toolchains python
      - name: Check that the tag names the released version
        if: github.event_name == 'push'
        run: |
          grep -Fx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
          grep -Fx "## ${GITHUB_REF_NAME#v}" CHANGELOG.md
      - name: Build the packages
        env:
          RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/${{ github.ref_name }}
        run: IMAGE_REPOSITORY=ghcr.io/${GITHUB_REPOSITORY,,} packaging/build ${{ matrix.kinds }}
      - name: Install the packages and run their examples
        run: packaging/examples dist ${{ matrix.examples }}
      - name: Test both images
        run: packaging/image/test && VARIANT=kerberos packaging/image/test
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.runner }}
          path: ${{ matrix.files }}
          if-no-files-found: error

  publish:
    if: github.event_name == 'push'
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      attestations: write
      contents: write
      id-token: write
      packages: write
    env:
      GH_TOKEN: ${{ github.token }}
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: actions/download-artifact@v8
        with:
          path: dist
          merge-multiple: true
      - run: packaging/checksums
      - uses: actions/attest-build-provenance@v4
        # Most plans have no attestations for private repositories.
        if: ${{ !github.event.repository.private }}
        with:
          subject-path: dist/*
      - name: Push the images and the chart
        run: |
          buildah login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          helm registry login --username "$GITHUB_ACTOR" --password-stdin ghcr.io <<<"$GH_TOKEN"
          packaging/publish "${GITHUB_REF_NAME#v}" "ghcr.io/${GITHUB_REPOSITORY,,}"
      - name: Publish the files
        run: |
          notes="Read the upgrade steps in the [changelog]($GITHUB_SERVER_URL/$GITHUB_REPOSITORY/blob/$GITHUB_REF_NAME/CHANGELOG.md)."
          gh release create "$GITHUB_REF_NAME" --verify-tag --title "${GITHUB_REF_NAME#v}" --notes "$notes" dist/*
