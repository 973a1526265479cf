name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * 6"
  workflow_dispatch:

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: "0"

defaults:
  run:
    shell: bash

jobs:
  quick:
    strategy:
      fail-fast: false
      matrix:
        system: [ubuntu-latest, ubuntu-24.04-arm, macos-latest, windows-latest]
    runs-on: ${{ matrix.system }}
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - uses: Swatinem/rust-cache@v2
      - run: cargo run --locked -p rocketmq-client --features cli --bin rmq -- produce --embedded --topic demo --count 10000
      - run: cargo test --locked -p rocketmq-transport -p rocketmq-client --all-features --lib --test end_to_end_deadline

  advisories:
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v7
      - run: rustup toolchain install
      - run: python3 -m pip install --require-hashes --no-deps --target target/tools --requirement tests/scripts/tools.txt
      - run: target/tools/bin/cargo-deny check advisories

  # As root on Debian, tests/run installs its other tools.
  all-steps:
    runs-on: ubuntu-latest
    container: { image: "rust:trixie", options: --init }
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - run: git config --global safe.directory "$PWD" && rustup toolchain install
      - uses: ./.github/actions/languages
      - uses: Swatinem/rust-cache@v2
        with:
          cache-directories: ~/.m2
      - run: .ci/run
      - run: tests/run features packages lower_bounds

  long-runs:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    strategy:
      fail-fast: false
      matrix:
        command: [tests/run --all, tests/versions/run, tests/soak/run, tests/scripts/week, tests/fuzz/run, tests/mutants/run, tests/scripts/platforms wine]
    runs-on: ubuntu-latest
    # The step `musl` creates namespaces, which Docker allows only with this capability.
    container: { image: "rust:trixie", options: --init --cap-add SYS_ADMIN }
    timeout-minutes: 240
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0
      - run: git config --global safe.directory "$PWD" && rustup toolchain install
      - uses: ./.github/actions/languages
      - uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.command }}
          cache-directories: ~/.cache/rocketmq-rust
      - run: tests/run tools
      - if: matrix.command == 'tests/scripts/platforms wine'
        run: apt-get install -y --no-install-recommends wine wine64 gcc-mingw-w64-x86-64-win32
      - run: ${{ matrix.command }}
