# Checks a pull request with the lints and the quick tier. See CONTRIBUTING.md.
name: pull request

on: pull_request

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: "0"
  # The version that builds releases, so that a new lint fails no unrelated change.
  RUSTUP_TOOLCHAIN: "1.100.1"

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - run: cargo fmt --all --check
      - run: cargo clippy --workspace --no-default-features --all-targets --locked -- -D warnings
      - run: cargo xtask tidy
      - run: cargo xtask proto --check

  macos:
    runs-on: macos-15
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy
      - run: cargo clippy -p swarmctl -p xtask --locked -- -D warnings
      - run: cargo run -p swarmctl --locked -- --version

  test:
    strategy:
      fail-fast: false
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      # With CI set, the tests that need root would fail instead of being skipped.
      - run: env -u CI .ci/quick
