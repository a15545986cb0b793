#!/usr/bin/env bash
# A bundle has `var` where its modules had `const` and `class`, even for the newest target.
#
# Software:  esbuild 0.28.2
# Expected:  with --target=esnext and without --minify, declarations stay as they were written.
# Observed:  with --bundle, the output has `var MASK` and `var Table = class`. Without it, both stay. This matters in hot
#            code, because V8 can fold only constants into the functions that use them.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --prefix . esbuild@0.28.2 >/dev/null
echo 'export const MASK = 255; export class Table {}' >module.js
build() { node_modules/.bin/esbuild module.js --format=esm --target=esnext "$@" | grep -E '^(var|const|class)' | tr '\n' ' '; }
alone=$(build)
bundled=$(build --bundle)
echo "alone:   $alone"
echo "bundled: $bundled"
[[ $alone == *"const MASK"* && $bundled == *"var MASK"* && $bundled == *"var Table"* ]]
