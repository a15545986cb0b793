import assert from "node:assert/strict";
import { test } from "node:test";
import * as fc from "fast-check";
import { mapKeyToBytes as bytes } from "../../core/bytes.ts";
import { createCaller, type Caller } from "../../core/kv/auth/caller.ts";
import type { KvMachine } from "../../core/kv/machine/machine.ts";
import { apply, newMachine } from "../../core/kv/test/apply-helpers.ts";
import type { ListingQuery, ListingResult } from "../../core/listings.ts";
import { decodeJson, encodeJson } from "../../host/text.ts";
import { parseListingQuery, ListingReader } from "./listing-reader.ts";

const ANN = createCaller({ user: "ann", alwaysAuthorize: true });
const ALL = { start: "", limit: 1_000, revision: 0 };
const CHILDREN = { ...ALL, kind: "children", prefixBytes: 0, delimiter: "/", sizes: true } as const;
const SEARCH = { ...ALL, kind: "search", text: "a", prefixBytes: 0, inKeys: true, inValues: true, ignoreCase: false } as const;

function putAll(machine: KvMachine, keys: readonly string[], value = "v"): void {
  if (keys.length > 0) apply(machine, (batch) => keys.forEach((key) => batch.put(bytes(key), bytes(value))));
}

function grantRead(machine: KvMachine, ranges: readonly (readonly [string, string])[]): void {
  apply(machine, (batch) => {
    for (const [at, [start, end]] of ranges.entries())
      batch.changeAuth({ kind: "addRole", role: `r${at}`, grants: [["read", start, end]] });
    batch.changeAuth({ kind: "addUser", user: "ann", hash: undefined, roles: ranges.map((_, at) => `r${at}`) });
  });
}

/** Calls `between` after each slice. */
function listing(
  machine: KvMachine,
  query: ListingQuery,
  slice: number,
  caller?: Caller,
  between?: () => void,
): ListingResult<unknown> & { slices: number } {
  const reader = new ListingReader({ machine, query, caller, clockMs: () => 0 });
  let slices = 1;
  for (; !reader.step(slice); slices++) between?.();
  return { ...(decodeJson(reader.result() as Uint8Array) as ListingResult<unknown>), slices };
}

/**
 * @guarantee inspection
 *
 * Inspection shows only what the caller may read.
 *
 * Listings, counts, sizes and search results of `inspect` cover exactly the keys that the caller may read.
 * Children and matches come from one revision. A schedule's last failure stays listed until its keys are
 * deleted.
 *
 * Exceptions: a run log is written on a best-effort basis, so a run that ends during an outage may be listed as
 * lost. A caller who may read only some of a lock's keys may see a waiter as its holder. Times of acquisition
 * and of runs come from the holder's clock.
 */
test("listings match a model of the readable keys at their revision, while keys are written and compacted", async () => {
  const key = fc.string({ unit: fc.constantFrom("a", "b", "/", "\0", "\u00FF"), minLength: 1, maxLength: 4 });
  const range = fc.tuple(key, key).filter(([start, end]) => start < end);
  const property = fc.property(
    fc.uniqueArray(key, { size: "medium" }),
    fc.array(range, { maxLength: 3 }),
    fc.array(key),
    (keys, ranges, later) => {
      const visible = keys.filter((each) => ranges.some(([start, end]) => start <= each && each < end)).toSorted();
      const children = [...new Set(visible.map((each) => /^[^/]*\/?/.exec(each)![0]))].map((name) => {
        const members = visible.filter((each) => (name.endsWith("/") ? each.startsWith(name) : each === name));
        return { key: name, isDirectory: name.endsWith("/"), keys: members.length, bytes: members.join("v").length + 1 };
      });
      for (const query of [CHILDREN, SEARCH]) {
        const machine = newMachine();
        putAll(machine, keys);
        grantRead(machine, ranges);
        const writes = [...later];
        const { items } = listing(machine, query, 1, ANN, () => {
          putAll(machine, writes.splice(0, 1), "aaa");
          for (const each of writes.splice(0, 1)) apply(machine, (batch) => batch.deleteKey(bytes(each)));
          apply(machine, (batch) => batch.compact(machine.revision));
          machine.maintain(1_000);
        });
        if (query === CHILDREN) assert.deepEqual(items, children);
        else
          assert.deepEqual(
            (items as readonly { key: string }[]).map((item) => item.key),
            visible.filter((each) => each.includes("a")),
          );
      }
    },
  );
  await fc.assert(property, { numRuns: 60 });
});

/** @guarantee inspection */
test("a listing that is overtaken by a revocation returns nothing that its caller may no longer read", () => {
  const machine = newMachine();
  putAll(machine, ["a1", "a2", "ba"]);
  grantRead(machine, [
    ["a", "b"],
    ["b", "c"],
  ]);
  const { items } = listing(machine, SEARCH, 1, ANN, () =>
    apply(machine, (batch) => batch.changeAuth({ kind: "deleteRole", role: "r0" })),
  );
  assert.deepEqual(
    (items as readonly { key: string }[]).map(({ key }) => key),
    ["ba"],
  );
});

test("only sizes and searches visit ordinary keys, and they do so in slices", () => {
  const machine = newMachine();
  for (let page = 0; page < 5; page++)
    putAll(
      machine,
      Array.from({ length: 1_000 }, (_, at) => `d${page}/${at}`),
    );
  putAll(machine, ["d2/job.__d-engine-lock/runs"]);
  const slicesOf = (query: ListingQuery): number => listing(machine, query, 500).slices;
  const runLogs = { ...ALL, kind: "runLogs" } as const;
  assert.deepEqual(
    [{ ...CHILDREN, sizes: false }, { ...ALL, kind: "locks", isExact: false } as const, runLogs].map(slicesOf),
    [1, 1, 1],
  );
  assert.deepEqual(listing(machine, runLogs, 500).items, ["d2/job.__d-engine-lock/runs"]);
  assert.ok(slicesOf(CHILDREN) > 10 && slicesOf(SEARCH) > 10);
});

test("a query with any field replaced is rejected or served, and never throws", () => {
  const machine = newMachine();
  putAll(machine, ["a/1", "b"]);
  const queries = [CHILDREN, SEARCH, { ...ALL, kind: "locks", isExact: true }, { ...ALL, kind: "runLogs" }];
  for (const query of queries)
    for (const field of [...Object.keys(query), "end"])
      for (const value of [undefined, null, -1, 0.5, 2 ** 53 - 1, "", "leases", "\u0100", {}, [], true]) {
        const parsed = parseListingQuery(encodeJson({ ...query, [field]: value }));
        if (parsed === undefined) continue;
        const reader = new ListingReader({ machine, query: parsed, caller: undefined, clockMs: () => 0 });
        assert.ok(reader.step(500));
        reader.result();
      }
});
