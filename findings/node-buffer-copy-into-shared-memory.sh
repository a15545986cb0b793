#!/usr/bin/env bash
# Copying a page or log record to an odd offset of a SharedArrayBuffer is several times slower with copy() than with fill().
#
# Software:  Node.js 24.24.0, on Linux
# Expected:  Buffer's copy() is a native memmove(), and the fastest way to copy bytes.
# Observed:  Into shared memory, it is as slow as a typed array's set(), which copies byte by byte unless both sides are
#            aligned. fill() with the same bytes as its pattern has the same result, and was 7 to 12 times as fast for 256 KiB.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts --no-bin-links --prefix . \
  "node-24@npm:node-linux-$(node -p process.arch)@24.24.0" >/dev/null
node_modules/node-24/bin/node -e '
  const source = require("node:crypto").randomBytes(256 << 10);
  const target = Buffer.from(new SharedArrayBuffer(1 << 20)).subarray(1003, 1003 + source.length);
  const fastestMs = (copy) => {
    let best = Infinity;
    for (let round = 0; round < 500; round++) {
      target.fill(0);
      const start = performance.now();
      copy();
      best = Math.min(best, performance.now() - start);
    }
    require("node:assert").ok(target.equals(source));
    return best;
  };
  const ratio = fastestMs(() => source.copy(target)) / fastestMs(() => target.fill(source));
  console.log(`copy() takes ${ratio.toFixed(1)} times as long as fill()`);
  process.exitCode = ratio > 3 ? 0 : 1;'
