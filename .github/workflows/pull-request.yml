name: pull-request
on:
  pull_request:
    # The label `refactor` declares that the core behaves as before.
    types: [opened, reopened, synchronize, labeled, unlabeled]

permissions:
  contents: read

concurrency:
  group: pull-request-${{ github.ref }}
  cancel-in-progress: true

jobs:
  compare:
    runs-on: ubuntu-24.04
    timeout-minutes: 75
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: llvm-tools
      - uses: Swatinem/rust-cache@v2
      - run: .ci/pull-request "origin/$GITHUB_BASE_REF" ${REFACTOR:+--refactor}
        env:
          REFACTOR: ${{ contains(github.event.pull_request.labels.*.name, 'refactor') || '' }}
      - if: ${{ !cancelled() }}
        run: cat target/pull-request/summary.md >>"$GITHUB_STEP_SUMMARY"
      - if: failure() || cancelled()
        uses: actions/upload-artifact@v7
        with:
          name: failures
          path: |
            target/pull-request/store
            target/verify/failures
