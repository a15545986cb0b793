import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { createDeleteEvent, createKeyValue } from "../../../client/decoded-kv.ts";
import type { KeyValue } from "../../../client/kv.ts";
import { encodeText } from "../../../host/text.ts";
import { DistributionKeys } from "./distribution-keys.ts";
import { DistributionState } from "./distribution-state.ts";

const keys = new DistributionKeys("d");
const NAMES = ["a", "b", "c"];
const LEASES = ["1", "2"];
const ALL_KEYS = [keys.items, keys.owners, keys.listed, keys.replicas].flatMap((prefix) => NAMES.map((name) => prefix + name));

test("after any changes, the state is what its keys say", async () => {
  const change = fc.record({
    key: fc.constantFrom(...ALL_KEYS),
    isPut: fc.boolean(),
    lease: fc.constantFrom(undefined, ...LEASES),
  });
  const property = fc.property(fc.array(change, { minLength: 30, maxLength: 60 }), (changes) => {
    const stored = new Map<string, KeyValue>();
    const state = new DistributionState(keys);
    for (const [modRevision, { key, isPut, lease }] of changes.entries()) {
      const previous = stored.get(key);
      const createRevision = previous?.createRevision ?? modRevision;
      const kv = createKeyValue({ key, value: encodeText(""), createRevision, modRevision, version: 1, lease });
      if (isPut) state.apply({ kind: "put", kv, created: previous === undefined, prevKv: undefined });
      else if (previous !== undefined) state.apply(createDeleteEvent(key, "request"));
      if (isPut) stored.set(key, kv);
      else stored.delete(key);
    }
    const items = NAMES.filter((name) => stored.has(keys.items + name));
    const ownedBy = (lease?: string): string[] => items.filter((item) => stored.get(keys.owners + item)?.lease === lease);
    const under = (prefix: string): KeyValue[] => [...stored.values()].filter(({ key }) => key.startsWith(prefix));
    assert.deepEqual([state.items, state.unowned], [new Set(items), new Set(ownedBy(undefined))]);
    for (const lease of LEASES) assert.equal(state.countItems(lease), ownedBy(lease).length);
    const orphans = under(keys.owners).filter(({ lease }) => lease === undefined);
    assert.deepEqual(state.orphans, new Map(orphans.map(({ key, modRevision }) => [key, modRevision])));
    const replicas = under(keys.replicas).filter(({ lease }) => lease !== undefined);
    assert.deepEqual(
      state.replicas.map(({ key }) => key),
      replicas.map(({ key }) => key),
    );
    assert.equal(state.hasList, under(keys.listed).length > 0);
  });
  await fc.assert(property, { seed: 1, numRuns: 200 });
});
