# What needs neither root nor IPVS. .ci/run has the rest. The release workflow calls this one before it publishes.
name: test

on:
  pull_request:
  push:
    branches: [main]
  workflow_call:

permissions:
  contents: read

env:
  # Fixed, because a newer clippy has new warnings. Raise it with rust-version in Cargo.toml.
  RUSTUP_TOOLCHAIN: 1.100.1
  PROPTEST_RNG_SEED: 1

jobs:
  lint:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component rustfmt,clippy
      - run: sudo tests/install linters
      - run: tests/runner/checks rustfmt clippy lint_shell lint_python lint_types lint_javascript

  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: cargo test --locked --no-fail-fast
