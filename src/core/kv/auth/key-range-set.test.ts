import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { mapKeyToBytes, mapKey } from "../../bytes.ts";
import { compareGrants, isGrant, type Grant } from "./grants.ts";
import { KeyRangeSet } from "./key-range-set.ts";

/** @guarantee authorization */
test("long keys with a shared prefix and equal heads are covered according to their grants", async () => {
  const tail = fc.array(fc.constantFrom("\0", "\u00FF", "\0\0\0\0", "abcd"), { maxLength: 4 }).map((parts) => parts.join(""));
  const key = fc.tuple(fc.constantFrom("pre", "pre", "pre", "pre", "pre", "pr", "q"), tail).map((parts) => parts.join(""));
  const grant = fc.tuple(fc.constant("read"), key, fc.oneof(key, key, fc.constantFrom("", "", "\0")));
  // Only roles without a wide interval have stems.
  const narrow = fc.tuple(key, tail, tail).map(([stem, from, end]) => ["read", stem + from, end && stem + end]);
  const roles = fc.oneof(fc.array(grant, { maxLength: 6 }), fc.array(narrow, { maxLength: 6 }));
  await fc.assert(
    fc.property(roles, fc.array(key, { minLength: 10 }), (generated, keys) => {
      const grants: readonly Grant[] = (generated as unknown[]).filter((candidate) => isGrant(candidate)).toSorted(compareGrants);
      const cover = new KeyRangeSet(grants, "read");
      const isCovered = (probe: string): boolean =>
        grants.some(([, from, end]) => (end === "" ? probe === from : probe >= from && (end === "\0" || probe < end)));
      // A gap can start only at one of these keys.
      const edges = grants.flatMap(([, from, end]) => [from, `${from}\0`, end]);
      for (const probe of [...keys, ...edges]) {
        assert.equal(cover.has(mapKeyToBytes(probe)), isCovered(probe));
        const reached = cover.coveredEnd(mapKeyToBytes(probe));
        const [gap] = [probe, ...edges].filter((edge) => edge >= probe && !isCovered(edge)).toSorted();
        assert.equal(reached && mapKey(reached), gap);
      }
    }),
    { numRuns: 2_000, seed: 1 },
  );
});
