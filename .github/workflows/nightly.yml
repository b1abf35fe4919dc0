# A commit's CI runs one shard. This runs them all, with the audit and a short round of fuzzing. Keep all logic in the
# scripts, which also run by hand.
name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  tests:
    strategy:
      fail-fast: false
      matrix:
        tiers: [default safety, shard1, shard2, shard3, shard4, shard5, shard6, shard7, shard8, shard9]
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: rust:1.100-bookworm
      # The tests create network namespaces, and mount file systems.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build earlier releases from the history.
          fetch-depth: 0
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add rustfmt clippy
      - run: tests/run --ci ${{ matrix.tiers }}

  audit:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: deploy/release audit

  fuzz:
    runs-on: ubuntu-24.04
    timeout-minutes: 60
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: fuzz/run 60
      - if: failure()
        uses: actions/upload-artifact@v6
        with:
          name: failing-inputs
          path: fuzz/artifacts
