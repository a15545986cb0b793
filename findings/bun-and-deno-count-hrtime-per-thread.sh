#!/usr/bin/env bash
# On Bun and Deno, process.hrtime() counts from the start of each thread, so readings from two threads cannot be compared.
#
# Software:  Bun 1.5.0 and Deno 2.9.6 for Linux on x64, and the Node.js on the PATH (24.16.0)
# Expected:  As on Node.js, a worker's reading is later than one that the main thread took before it started that worker.
# Observed:  "node: later", "bun: earlier" and "deno: earlier". A worker that starts after two seconds reads about 0.1 seconds.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . @oven/bun-linux-x64@1.5.0 @deno/linux-x64-glibc@2.9.6 >/dev/null
cat >main.mjs <<'EOF'
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { isMainThread, parentPort, Worker } from "node:worker_threads";
if (isMainThread) {
  await sleep(2_000);
  const before = process.hrtime.bigint();
  new Worker(new URL(import.meta.url)).on("message", (reading) => {
    console.log(reading > before ? "later" : "earlier");
    process.exit();
  });
} else {
  parentPort.postMessage(process.hrtime.bigint());
}
EOF
seen="node: $(node main.mjs)
bun: $(node_modules/@oven/bun-linux-x64/bin/bun main.mjs)
deno: $(DENO_DIR=cache node_modules/@deno/linux-x64-glibc/deno run --allow-read main.mjs)"
echo "$seen"
[[ $seen == $'node: later\nbun: earlier\ndeno: earlier' ]]
