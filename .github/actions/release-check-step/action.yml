name: Run a step of the release check
description: Runs one step of tests/release-check, and uploads its result and its log

inputs:
  step:
    description: The name of the step
    required: true

runs:
  using: composite
  steps:
    - uses: ./.github/actions/run
      with:
        cache: release-check
        # The exit code is that of the whole table, in which the other steps have not run.
        commands: |
          tests/release-check ${{ inputs.step }} || grep -q '^ok ' target/release-check/${{ inputs.step }}.*.result
    - uses: actions/upload-artifact@v4
      if: always()
      with:
        name: release-check-${{ inputs.step }}
        path: |
          target/release-check/${{ inputs.step }}.*.result
          target/release-check/${{ inputs.step }}.*.log
        overwrite: true
