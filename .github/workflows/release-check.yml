name: Release check

on:
  schedule:
    - cron: "43 1 * * 6"
  workflow_dispatch:
  workflow_call:

permissions:
  contents: read

jobs:
  check:
    runs-on: ubuntu-24.04
    timeout-minutes: 360
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # the upgrade tests build earlier releases
          persist-credentials: false
      # A repeated run for the same commit continues with the steps that have not passed.
      - uses: actions/cache/restore@v4
        with:
          path: target/release-check
          key: release-results-${{ github.sha }}-${{ github.run_id }}-${{ github.run_attempt }}
          restore-keys: release-results-${{ github.sha }}-
      - uses: ./.github/actions/run
        with:
          cache: release-check
          # It ends before the job does, so that its results are saved.
          commands: timeout 320m tests/release-check
      - uses: actions/cache/save@v4
        if: always()
        with:
          path: target/release-check
          key: release-results-${{ github.sha }}-${{ github.run_id }}-${{ github.run_attempt }}
      - uses: actions/upload-artifact@v4
        if: always()
        with:
          name: release-check-${{ github.run_attempt }}
          path: target/release-check/*/*.log
