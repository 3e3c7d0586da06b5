# Builds the downloads of a tag, and attaches them to a draft release. See packaging/README.md.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

defaults:
  run:
    shell: bash

jobs:
  linux:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: sudo apt-get update && sudo apt-get install -y rpm
      - run: cargo xtask package
      - name: Check the version and the contents
        run: |
          tar -tzf "target/packages/swarmd-${GITHUB_REF_NAME#v}-linux-$(uname -m).tar.gz" >files
          grep -q /usr/lib/swarmd/restic files
          grep -q /usr/lib/swarmd/sops files
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/packages/swarmd*

  macos:
    strategy:
      matrix:
        include:
          - { target: aarch64-apple-darwin, machine: arm64 }
          - { target: x86_64-apple-darwin, machine: x86_64 }
    runs-on: macos-15
    env:
      TARGET: ${{ matrix.target }}
      MACHINE: ${{ matrix.machine }}
    steps:
      - uses: actions/checkout@v4
      - run: rustup target add "$TARGET"
      - run: cargo build --profile dist --locked -p swarmctl --target "$TARGET"
      - name: Make the archive
        run: |
          name=swarmctl-${GITHUB_REF_NAME#v}-macos-$MACHINE
          mkdir -p "$name/usr/bin"
          cp "target/$TARGET/dist/swarmctl" "$name/usr/bin"
          cp LICENSE "$name"
          tar -czf "$name.tar.gz" "$name"
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.target }}
          path: swarmctl-*.tar.gz

  publish:
    needs: [linux, macos]
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      # One after another, because both Linux jobs make the packages that have no architecture.
      - uses: actions/download-artifact@v4
        with:
          path: artifacts
      - name: Create a draft release
        env:
          GH_TOKEN: ${{ github.token }}
        run: |
          mkdir downloads
          for dir in artifacts/*; do cp "$dir"/* downloads; done
          # GitHub renames an asset with a tilde, which the packages of a release candidate have.
          find downloads -name '*~*' | while read -r file; do mv "$file" "${file//\~/.}"; done
          case $GITHUB_REF_NAME in *-*) prerelease=true ;; *) prerelease=false ;; esac
          cp packaging/install.sh downloads
          (cd downloads && sha256sum -- * >../SHA256SUMS)
          gh release create "$GITHUB_REF_NAME" --draft --prerelease="$prerelease" --verify-tag --notes "See CHANGELOG.md." SHA256SUMS downloads/*
