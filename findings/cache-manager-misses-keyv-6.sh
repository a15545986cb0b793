#!/usr/bin/env bash
# With the newest Keyv as its store, cache-manager's wrap() never hits, and nothing reports it.
#
# Software:  cache-manager 7.2.9, with Keyv 5.6.0 and 6.2.0 and their memory stores
# Expected:  The versions that one `npm install keyv cache-manager` selects work together, or fail with an error.
# Observed:  With Keyv 6, set() and get() work, but three calls of wrap() run the loader three times, and ttl() returns undefined.
#            With Keyv 5, the loader runs once. cache-manager passes { raw: true } to get(), which Keyv 6 ignores.
#
# Exits with 0 while this is so, and with 1 when it has changed.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
npm install --silent --no-audit --no-fund --ignore-scripts --prefix . cache-manager@7.2.9 keyv-5@npm:keyv@5.6.0 keyv-6@npm:keyv@6.2.0
node --input-type=module -e '
  import { createCache } from "cache-manager";
  const seen = [];
  for (const name of ["keyv-5", "keyv-6"]) {
    const { Keyv } = await import(name);
    const cache = createCache({ stores: [new Keyv()] });
    let loads = 0;
    for (let call = 0; call < 3; call++) await cache.wrap("report", () => `load ${++loads}`, 60_000);
    seen.push(`${name}: ${loads} loads, get() is a ${typeof (await cache.get("report"))}, ttl() is ${typeof (await cache.ttl("report"))}`);
  }
  console.log(seen.join("\n"));
  const expected = ["keyv-5: 1 loads, get() is a string, ttl() is number", "keyv-6: 3 loads, get() is a string, ttl() is undefined"];
  process.exitCode = String(seen) === String(expected) ? 0 : 1;'
