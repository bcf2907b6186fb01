name: Test

on:
  push:
    branches: [main]
  pull_request:
  workflow_call:

permissions:
  contents: read

concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

env:
  CARGO_INCREMENTAL: "0"

jobs:
  user:
    name: Without root
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
      - name: Run the tests as a contributor does
        run: tests/run

  # Together, these are `tests/run --all` and the tests in tests/long.txt.
  all:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - part: lint
            commands: tests/lint
          - part: tests
            commands: tests/run --all --quiet
          - part: kubernetes
            commands: |
              tests/build-programs
              export QUORATE_BINARIES=$PWD/target/programs QUORATE_BED_PROGRAM=$PWD/target/programs/quorate-k8s
              export PATH=$PATH:$PWD/target/tools/conda/bin
              tests/packaging/run "$QUORATE_BINARIES"
              tests/packaging/hosts "$QUORATE_BINARIES"
              tests/k8s/run --short
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests build the last release
          persist-credentials: false
      - uses: ./.github/actions/run
        with:
          cache: ${{ matrix.part }}
          commands: ${{ matrix.commands }}

  macos:
    name: Build on macOS
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked -p quorate -p quorate-controller
      - run: tests/tour target/debug
