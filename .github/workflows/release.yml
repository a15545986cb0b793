name: Release

on:
  push:
    tags: ["v*"]
  workflow_dispatch:

permissions:
  contents: read

jobs:
  executable:
    name: ${{ matrix.target }}
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 30
    strategy:
      fail-fast: false
      matrix:
        include:
          - { target: linux-x64, runner: ubuntu-24.04 }
          - { target: linux-arm64, runner: ubuntu-24.04-arm }
          - { target: macos-arm64, runner: macos-15 }
          - { target: windows-x64, runner: windows-2025, extension: .exe }
    defaults:
      run:
        shell: bash
    steps:
      - uses: actions/checkout@v7
      - uses: actions/setup-node@v7
        with:
          node-version: 26
          package-manager-cache: false
      - run: npm run build -- executable
      - name: Run a temporary cluster
        run: printf 'put a released\nget a\n' | release/d-engine${{ matrix.extension }} dev --port 0 | grep '^released'
      - name: Test every command
        if: runner.os == 'Linux'
        run: D_ENGINE_TEST_EXECUTABLE="$PWD/release/d-engine" npm test -- --tier interop test/package/executable --no-install
      - run: |
          mv release/d-engine${{ matrix.extension }} release/d-engine-${{ matrix.target }}${{ matrix.extension }}
          mv release/LICENSES.txt release/LICENSES-${{ matrix.target }}.txt
      - uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.target }}
          path: release/
          if-no-files-found: error

  publish:
    if: github.ref_type == 'tag'
    needs: executable
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/download-artifact@v8
        with:
          merge-multiple: true
      - run: sha256sum d-engine-* > SHA256SUMS
      - name: Draft a release
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --title "$GITHUB_REF_NAME" --notes "See CHANGELOG.md." ./*
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
