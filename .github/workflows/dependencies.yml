name: Dependencies

on:
  pull_request:
    paths: ["**/Cargo.toml", Cargo.lock, deny.toml]
  schedule:
    - cron: "17 5 * * *"
  workflow_call:

permissions:
  contents: read

jobs:
  deny:
    name: Advisories, licenses and sources
    runs-on: ubuntu-24.04
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: taiki-e/install-action@v2
        with:
          tool: cargo-deny
      - run: rustup toolchain install
      - run: cargo deny --workspace --locked check
