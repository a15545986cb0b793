name: CI

on:
  push:
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: true

jobs:
  ci:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-24.04
    timeout-minutes: 70
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build the earlier releases from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          cache: npm
      - uses: actions/setup-go@v7
        with:
          go-version-file: test/interop/robustness/driver/go.mod
          cache: false
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v3
      # Some tests need network namespaces, which Ubuntu denies to other users by default.
      - run: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0
      - run: .ci/run

  platforms:
    if: github.event_name != 'schedule'
    name: ${{ matrix.name }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - { name: macOS, runner: macos-15 }
          - { name: Windows, runner: windows-2025 }
          - { name: ARM64, runner: ubuntu-24.04-arm }
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          cache: npm
      - run: npm test
      - run: npm test -- --platforms host

  nightly:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    strategy:
      fail-fast: false
      matrix:
        tests: ["--tier property", "--tier simulation", "--tier integration,chaos", "--tier interop"]
    steps:
      - uses: actions/checkout@v7
        with:
          # The upgrade tests build an earlier release from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          cache: npm
      - uses: actions/setup-python@v7
        with:
          python-version-file: .python-version
      - uses: mamba-org/setup-micromamba@v3
      - if: matrix.tests == '--tier interop'
        uses: actions/setup-go@v7
        with:
          go-version-file: test/interop/peers/etcd/go.mod
          cache: false
      - if: matrix.tests == '--tier interop'
        uses: actions/setup-java@v6
        with:
          distribution: temurin
          java-version: 25
      - if: matrix.tests == '--tier interop'
        name: Set up Rust and Maven
        run: |
          rustup default 1.100
          mvn -q -B dependency:unpack -Dartifact=org.apache.maven:apache-maven:3.10.3:tar.gz:bin -DoutputDirectory="$RUNNER_TEMP"
          echo "$RUNNER_TEMP/apache-maven-3.10.3/bin" >> "$GITHUB_PATH"
        working-directory: ${{ runner.temp }}
      - if: matrix.tests == '--tier interop'
        uses: actions/cache@v6
        with:
          path: |
            .peers/*
            !.peers/.*
          key: peers-${{ hashFiles('scripts/install-peers.sh', 'test/interop/peers/**', 'test/interop/robustness/driver/**') }}
          restore-keys: peers-
      - run: npm test -- ${{ matrix.tests }}
