# Builds the binaries of a tag such as v0.4.0, and attaches them to a draft release.
name: release
on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      fail-fast: false
      matrix:
        # A binary needs the glibc that it was linked against, so Linux builds on Debian 12.
        include:
          - { os: ubuntu-24.04, container: "buildpack-deps:bookworm" }
          - { os: ubuntu-24.04-arm, container: "buildpack-deps:bookworm" }
          - { os: macos-latest }
    runs-on: ${{ matrix.os }}
    container: ${{ matrix.container }}
    # The Linux binaries are released even if the one for macOS fails.
    continue-on-error: ${{ matrix.os == 'macos-latest' }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
      - uses: dtolnay/rust-toolchain@stable
        with:
          components: llvm-tools
      - if: runner.os == 'Linux'
        run: deploy/build
      - if: runner.os != 'Linux'
        run: cargo build --locked --profile dist --bin cartwheel
      - run: .ci/archive target/dist/cartwheel "$GITHUB_REF_NAME" archives
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.os }}
          path: archives
          if-no-files-found: error

  draft:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
        run: |
          sha256sum -- *.tar.gz >SHA256SUMS
          gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file notes.md \
            ./*.tar.gz SHA256SUMS
