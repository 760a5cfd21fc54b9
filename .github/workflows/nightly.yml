# The long checks, one machine per stage of .ci/nightly, with new seeds each night.
name: nightly
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    runs-on: ubuntu-latest
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        stage:
          [simulator, mutants, campaigns, items, cas, item_model, clients, memory, gossip, fuzz,
           benchmarks, docs, drills, dist, overloaded, kernel, hosts, upgrade, verify]
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: llvm-tools
      - run: .ci/nightly ${{ matrix.stage }}
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: ${{ matrix.stage }}
          path: store
