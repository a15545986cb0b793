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
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          cache: npm
      - uses: actions/setup-go@v6
        with:
          go-version-file: test/interop/robustness/driver/go.mod
          cache: false
      - uses: mamba-org/setup-micromamba@v2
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
      - uses: actions/checkout@v5
      - uses: actions/setup-node@v5
        with:
          node-version: 24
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
        tests: ["--tier property", "--tier simulation", "--tier integration,chaos", "--tier interop", "--nodes"]
    steps:
      - uses: actions/checkout@v5
        with:
          # The upgrade tests build an earlier release from the history.
          fetch-depth: 0
      - uses: actions/setup-node@v5
        with:
          node-version: 24
          cache: npm
      - uses: mamba-org/setup-micromamba@v2
      - if: matrix.tests == '--tier interop'
        uses: actions/setup-go@v6
        with:
          go-version-file: test/interop/peers/etcd/go.mod
          cache: false
      - if: matrix.tests == '--tier interop'
        uses: actions/cache@v4
        with:
          path: |
            .peers/*
            !.peers/.*
          key: peers-${{ hashFiles('scripts/install-peers.sh', 'test/interop/peers/**', 'test/interop/robustness/driver/**') }}
          restore-keys: peers-
      - run: npm test -- ${{ matrix.tests }}
