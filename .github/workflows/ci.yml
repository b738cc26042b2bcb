# The checks are defined in xtask/src/ci/tiers.rs, and run in the same way on any machine. This file only calls them.
name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  check:
    if: github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v5
        with:
          # The changed SDKs are those that differ from main.
          fetch-depth: 0
      - run: rustup toolchain install
      - uses: actions/setup-go@v6
        with:
          go-version-file: deploy/monitoring/test/go.mod
      - run: cargo xtask check

  ci:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build the releases from their commits.
          fetch-depth: 0
      - uses: ./.github/actions/tier
        with:
          arguments: ci

  # Before a release too. Each job has a machine of its own, because most need an idle one.
  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch' || github.ref_type == 'tag'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        job: [seeds, planted, fuzz, cross, audit, timed, newest, load, faults, workflows, full, backlog, upgrade, soak, sdks, dashboard, counterparts, packages, bench]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/tier
        with:
          arguments: nightly ${{ matrix.job }}

  packages:
    if: github.ref_type == 'tag'
    needs: [ci, nightly]
    strategy:
      matrix:
        # The program requires the glibc of the machine that builds it, so these are the oldest.
        machine: [ubuntu-22.04, ubuntu-22.04-arm]
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
      - run: rustup toolchain install && rustup component add llvm-tools
      - run: cargo xtask pgo
      - name: The tag names the version
        run: test "$(target/codeq-pgo --version)" = "codeq ${GITHUB_REF_NAME#v}"
      - uses: ./.github/actions/tier
        with:
          arguments: dist --check --program target/codeq-pgo
      - uses: actions/upload-artifact@v4
        with:
          name: codeq-${{ github.ref_name }}-${{ runner.arch }}
          path: target/dist
          if-no-files-found: error
