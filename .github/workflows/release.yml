# Builds the downloads and the images, and tries them on each platform. Only a pushed tag publishes
# them, so a run that is started by hand is a dry run. See packaging/README.md.
name: release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

defaults:
  run:
    shell: bash

env:
  # It takes precedence over rust-toolchain.toml.
  RUSTUP_TOOLCHAIN: "1.100.1"
  RELEASE_URL: ${{ github.server_url }}/${{ github.repository }}/releases/download/v{version}

jobs:
  package:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, processor: x86_64 }
          - { runner: ubuntu-24.04-arm, processor: aarch64 }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 240
    env:
      PROCESSOR: ${{ matrix.processor }}
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - if: github.ref_type == 'tag'
        run: cargo xtask release check-tag "$GITHUB_REF_NAME"
      - uses: mamba-org/setup-micromamba@v3
      - run: sudo apt-get update && sudo apt-get install -y rpm
      - run: >-
          cargo xtask package --release-url "$RELEASE_URL"
          --target "$PROCESSOR-unknown-linux-gnu"
          --target "$PROCESSOR-unknown-linux-musl"
          --target "$PROCESSOR-apple-darwin"
      - uses: actions/upload-artifact@v7
        with:
          name: packages-${{ matrix.processor }}
          path: target/packages
          if-no-files-found: error

  assemble:
    needs: package
    runs-on: ubuntu-24.04
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/download-artifact@v8
        with:
          pattern: packages-*
          path: packages
      - run: cargo xtask release assemble --url "$RELEASE_URL" --out downloads packages/*
      - uses: actions/upload-artifact@v7
        with:
          name: downloads
          path: downloads

  try:
    needs: assemble
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm, macos-15, macos-15-intel]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - uses: actions/download-artifact@v8
        with:
          name: downloads
          path: downloads
      - if: runner.os == 'macOS'
        run: packaging/try-client downloads --brew
      - if: runner.os == 'Linux'
        run: |
          packaging/try-client downloads
          rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
          cargo xtask release images downloads

  publish:
    if: github.event_name == 'push'
    needs: try
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    permissions:
      artifact-metadata: write
      attestations: write
      contents: write
      id-token: write
      packages: write
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - uses: actions/download-artifact@v8
        with:
          name: downloads
          path: downloads
      # A private repository can have attestations only with GitHub Enterprise Cloud.
      - if: ${{ !github.event.repository.private }}
        uses: actions/attest@v4
        with:
          subject-checksums: downloads/SHA256SUMS
      - name: Push the images
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          docker login ghcr.io --username "$GITHUB_ACTOR" --password-stdin <<<"$GH_TOKEN"
          docker buildx create --use
          cargo xtask release images --push --registry "ghcr.io/$GITHUB_REPOSITORY_OWNER" downloads
      # This step is last, because it alone cannot be repeated.
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          case $GITHUB_REF_NAME in *-*) prerelease=true ;; *) prerelease=false ;; esac
          gh release create "$GITHUB_REF_NAME" --draft --prerelease="$prerelease" --verify-tag --notes "See CHANGELOG.md." downloads/*
