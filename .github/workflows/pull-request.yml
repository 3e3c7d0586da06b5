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

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: cargo fmt --all --check
      - run: cargo clippy --workspace --no-default-features --all-targets --locked -- -D warnings
      - run: cargo xtask tidy
      - run: cargo xtask proto --check

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      # With CI set, the tests that need root would fail instead of being skipped.
      - run: env -u CI .ci/quick
