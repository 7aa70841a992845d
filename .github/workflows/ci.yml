name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 1"

permissions:
  contents: read

env:
  # The recorded instruction counts and the lints depend on the compiler.
  RUSTUP_TOOLCHAIN: 1.95.0

jobs:
  all-checks:
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    # The tests install Debian's packages, and create namespaces and mounts.
    container:
      image: rust:1.95.0-bookworm
      options: --privileged --init --shm-size 8g
    steps:
      - uses: actions/checkout@v4
        with:
          # The compatibility tests take the releases from the history.
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - run: .ci/run --all

  simulator-coverage:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component llvm-tools
      - run: tools/coverage/measure.py

  oldest-rust:
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.89.0 --profile minimal
      - run: cargo +1.89.0 check --locked --bins --examples

  advisories:
    if: github.event_name == 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v4
      - uses: mamba-org/setup-micromamba@v2
      - run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal
      - run: .ci/audit advisories
