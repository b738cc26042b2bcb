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
      - run: rustup toolchain install
      - run: cargo xtask check

  ci:
    if: github.event_name == 'push' || github.event_name == 'pull_request'
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    steps:
      - uses: actions/checkout@v5
        with:
          # The tests of upgrades build the last release from its commit.
          fetch-depth: 0
      - uses: actions/cache@v4
        with:
          path: ~/.cache/codeq-ci
          # An entry never changes, so each commit needs its own to record the steps that have passed.
          key: ci-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}-${{ github.sha }}
          restore-keys: ci-${{ hashFiles('Cargo.lock', 'Cargo.toml', 'rust-toolchain.toml') }}-
      - uses: ./.github/actions/tier
        with:
          arguments: ci

  # Each job has a machine of its own, because most need an idle one. No package depends on them.
  explore:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    strategy:
      fail-fast: false
      matrix:
        job: [seeds, workflows, planted, fuzz, counterparts, faults, full, backlog, age, packages, cross, audit, timed, newest, load]
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      - uses: ./.github/actions/tier
        with:
          arguments: explore ${{ matrix.job }}

  bench:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
      - uses: ./.github/actions/tier
        with:
          arguments: nightly bench

  packages:
    if: github.ref_type == 'tag'
    needs: ci
    strategy:
      fail-fast: false
      matrix:
        include:
          - machine: ubuntu-24.04
            jobs: ""
          - machine: ubuntu-24.04-arm
            jobs: upgrade faults workflows dist
    runs-on: ${{ matrix.machine }}
    timeout-minutes: 300
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
      # The program requires the glibc of the system that builds it. This image has 2.35.
      - name: Build the program
        run: |
          rustup toolchain install
          docker run --rm --volume "$(rustc --print sysroot):/rust:ro" --volume "$PWD:/src:ro" --volume "$RUNNER_TEMP/built:/built" \
            --workdir /src --env PATH=/rust/bin:/usr/bin --env "CODEQ_COMMIT=${GITHUB_SHA::12}" \
            buildpack-deps:jammy cargo build --release --locked --target-dir /built
      - name: The tag names the version
        run: test "$("$RUNNER_TEMP/built/release/codeq" --version)" = "codeq ${GITHUB_REF_NAME#v}"
      - uses: ./.github/actions/tier
        with:
          arguments: release --program ${{ runner.temp }}/built/release/codeq ${{ matrix.jobs }}
      - uses: actions/upload-artifact@v4
        with:
          name: codeq-${{ github.ref_name }}-${{ runner.arch }}
          path: target/dist
          if-no-files-found: error
