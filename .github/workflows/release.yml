# Keep all logic in deploy/release, which also runs by hand.
name: release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  test:
    uses: ./.github/workflows/test.yml

  audit:
    runs-on: ubuntu-24.04
    container: rust:1.100-bookworm
    steps:
      - uses: actions/checkout@v5
      - run: deploy/release audit

  build:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    container:
      image: rust:1.100-bookworm
      # mmdebstrap and podman mount file systems.
      options: --privileged
    steps:
      - uses: actions/checkout@v5
      # The checkout belongs to another user, and the build reads its commit to embed it in the binaries.
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: deploy/release build "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v6
        with:
          name: ${{ matrix.runner }}
          path: target/dist
          if-no-files-found: error

  site:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v5
      - run: cargo install --locked mdbook@0.5.2
      - run: deploy/site
      - uses: actions/upload-pages-artifact@v5
        with:
          path: target/site

  publish-site:
    needs: [site, publish]
    runs-on: ubuntu-24.04
    permissions:
      pages: write
      id-token: write
    environment: github-pages
    steps:
      - uses: actions/deploy-pages@v5

  publish:
    needs: [test, audit, build]
    runs-on: ubuntu-24.04
    container:
      image: debian:12
      options: --privileged
    permissions:
      contents: write
      packages: write
    steps:
      - uses: actions/checkout@v5
      - uses: actions/download-artifact@v7
        with:
          path: target/dist
          pattern: ubuntu-*
          merge-multiple: true
      - run: deploy/release publish "$GITHUB_REF_NAME" "ghcr.io/$GITHUB_REPOSITORY"
        env:
          GH_REPO: ${{ github.repository }}
          GH_TOKEN: ${{ github.token }}
          REGISTRY_USER: ${{ github.actor }}
          REGISTRY_PASSWORD: ${{ github.token }}
