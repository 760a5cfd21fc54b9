# Thousands of simulated clusters each night, with seeds that nobody has played, split over machines.
name: nightly
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  simulate:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    strategy:
      fail-fast: false
      matrix:
        shard: [1, 2, 3, 4]
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@stable
      - run: cargo build --release --locked
      # A night's seeds follow from the run's number, so that every machine knows its share. Equal failures are
      # counted once in the summary, and the first of each kind is shrunk.
      - run: |
          from=$((GITHUB_RUN_NUMBER * 100000))
          target/release/cartwheel simulate --seeds $from..$((from + 100000)) --shard ${{ matrix.shard }}/4 \
            --within 40m --must-cover --save simulated
      - uses: actions/upload-artifact@v4
        if: failure()
        with:
          name: simulated-${{ matrix.shard }}
          path: simulated

  clients:
    runs-on: ubuntu-latest
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@stable
      - run: cargo build --release --locked
      - run: CLIENTS_REQUIRED=1 tests/clients/run
      - run: target/release/cartwheel campaign --client dynamodb --node-option engine=sled
      - run: cargo test --release --locked --test e2e -- --ignored --nocapture large_objects
      - run: cargo test --release --locked -p cartwheel-protocol --test membership -- --ignored --nocapture
      - run: CARTWHEEL_FUZZ=10000000 cargo test --release --locked --test e2e fuzz -- --nocapture

  optimized:
    runs-on: ubuntu-latest
    timeout-minutes: 60
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: llvm-tools
      - run: deploy/build
      - run: target/dist/cartwheel campaign

  # What docs/rules.md lists as not noticed gets 10,000 seeds. The job ends with the table, whatever is in it.
  mutants:
    runs-on: ubuntu-latest
    timeout-minutes: 350
    steps:
      - uses: actions/checkout@v4
      - uses: dtolnay/rust-toolchain@stable
      - run: cargo run --release --locked --features mutants -- simulate --mutants --most 10000 || [ $? = 1 ]
