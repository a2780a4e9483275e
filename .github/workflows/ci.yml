name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ci-${{ github.ref }}
  cancel-in-progress: true

jobs:
  linux:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        # `main` leaves out the tests that have passed in `quick`, so they share a job.
        parts: [check, quick main, seeds doctests, deadlines]
    container:
      # Some of the test servers are packages of Debian.
      image: rust:1.95-bookworm
      # Tests leave orphans to be reaped, and create namespaces.
      options: --init --privileged
    steps:
      - uses: actions/checkout@v5
        with:
          # The checks of compatibility read earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: rustup component add clippy rustfmt
      - run: .ci/run ${{ matrix.parts }}
      - uses: actions/upload-artifact@v6
        if: ${{ !cancelled() }}
        with:
          name: results of ${{ matrix.parts }}
          path: target/ci

  macos:
    runs-on: macos-latest
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install 1.95 --profile minimal
      - run: cargo +1.95 check --locked --package leasehold-cli --package leasehold-entity
