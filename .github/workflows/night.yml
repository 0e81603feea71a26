name: Night

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0

jobs:
  full:
    runs-on: ubuntu-latest
    timeout-minutes: 360
    strategy:
      fail-fast: false
      matrix:
        # A job may take six hours, so the stages are spread over several. Each builds what it needs.
        stages:
          - merge advisories rustdoc fuzzing failpoints mutations
          - build files black-box installations bundled-programs replacements s3 acme
          - recovery slow-clients volume-data volume-pauses
          - chaos-1 chaos-2 chaos-3 pairs regressions
          - partial-1 partial-2 partial-3 partial-4
          - vm-install vm-restarts vm-fencing
          - vm-faults-1 vm-faults-2 vm-faults-3 vm-faults-4
          - vm-volumes-1 vm-volumes-2 vm-volumes-3 vm-volumes-4
          - arm64-build arm64-files arm64-api
    container:
      image: rust:1.100-bookworm
      options: --privileged --cgroupns=host --init --volume /tmp
    steps:
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - uses: ./.github/actions/tools
      - run: cargo xtask ci --full ${{ matrix.stages }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: chaos-reports-${{ strategy.job-index }}
          path: chaos-reports
          if-no-files-found: ignore
