# The long checks, one machine per stage of .ci/nightly, most with new seeds each night.
name: nightly
on:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    # A few nights would use up a private repository's free minutes, so start it by hand there.
    if: github.event_name != 'schedule' || !github.event.repository.private
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    strategy:
      fail-fast: false
      matrix:
        stage:
          [presets, verify, simulator, mutants, campaigns, cas, console, memory, scale, fuzz,
           benchmarks, docs, drills, kernel, hosts, power, upgrade, targets, overloaded, deployments,
           manifests, dist, controls, zones, bursts, barriers, openapi, movement, assertions,
           os_errors, compose, toolchains, install, replays]
    steps:
      - uses: actions/checkout@v7
        with:
          # The stage `upgrade` builds the last release.
          fetch-depth: 0
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: llvm-tools
      - uses: Swatinem/rust-cache@v2
        with:
          # All stages share the dependencies of the release build.
          save-if: ${{ matrix.stage == 'campaigns' }}
      - uses: actions/setup-node@v7
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v3
        if: matrix.stage == 'targets' || matrix.stage == 'manifests'
      - name: Let tests that drop root's privileges reach the repository
        run: chmod o+x "$HOME"
      # Packages, loop devices and network namespaces need root. A skipped check fails the job.
      - run: sudo env "HOME=$HOME" "PATH=$PATH" CI=true .ci/nightly ${{ matrix.stage }}
      - run: sudo chown -R "$USER" . ~/.cargo
        if: always()
      - uses: actions/upload-artifact@v7
        if: failure() || cancelled()
        with:
          name: ${{ matrix.stage }}
          path: store
