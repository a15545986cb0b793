#!/usr/bin/env bash
# A CRC-32 that is continued over the parts of a frame or log record restarts at an empty part, depending on how that was created.
#
# Software:  Node.js 22.24.0 and 24.24.0, on Linux
# Expected:  zlib.crc32(empty, value) returns value, so the checksum of the parts equals that of their concatenation.
# Observed:  Node.js 22 returns the value for new Uint8Array(0), but 0 once the same array's `buffer` has been read.
#            Node.js 24 returns the value both times.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
package=node-linux-$(node -p process.arch)
npm install --silent --no-audit --no-fund --ignore-scripts --no-bin-links --prefix . \
  "node-22@npm:$package@22.24.0" "node-24@npm:$package@24.24.0" >/dev/null
observe() {
  "node_modules/node-$1/bin/node" -e '
    const { crc32 } = require("node:zlib");
    const empty = new Uint8Array(0);
    const before = crc32(empty, 123);
    void empty.buffer;
    console.log(before, crc32(empty, 123));'
}
seen="22: $(observe 22), 24: $(observe 24)"
echo "continuing from 123, before and after reading the buffer: $seen"
[[ $seen == "22: 123 0, 24: 123 123" ]]
