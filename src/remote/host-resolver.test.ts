import assert from "node:assert/strict";
import { test } from "node:test";
import { setImmediate as settled } from "node:timers/promises";
import { ManualClock } from "../transport/test/manual-clock.ts";
import { HostResolver } from "./host-resolver.ts";

/** A name server in virtual time. Without records, a lookup fails. */
function setUp(latencyMs: number) {
  const clock = new ManualClock();
  const dns = { records: ["10.0.0.1"], lookups: 0 };
  const resolver = new HostResolver(clock, async () => {
    dns.lookups++;
    await new Promise<void>((resolve) => clock.setTimer(latencyMs, resolve));
    if (dns.records.length === 0) throw new Error("EAI_AGAIN");
    return dns.records;
  });
  /** Resolves with the result of resolve() after `waitMs`, or with "pending". */
  const resolveWithin = async (waitMs: number): Promise<unknown> => {
    const result = resolver.resolve("store.test").catch(String);
    clock.advance(waitMs);
    return Promise.race([result, settled("pending")]);
  };
  return { clock, dns, resolver, resolveWithin };
}

test("a slow lookup is shared, serves later attempts, and never delays one that has earlier addresses", async () => {
  const { dns, resolveWithin } = setUp(5_000);
  assert.deepEqual([await resolveWithin(2_000), await resolveWithin(2_000)], ["pending", "pending"]);
  assert.deepEqual([await resolveWithin(1_000), dns.lookups], [["10.0.0.1"], 1]);
  dns.records = ["10.0.0.2"];
  for (let i = 0; i < 100; i++) assert.deepEqual(await resolveWithin(100), ["10.0.0.1"]);
  assert.deepEqual([await resolveWithin(100), dns.lookups], [["10.0.0.2"], 2]);
});

test("a failed lookup is an error only for a name that has never had an address", async () => {
  const { clock, dns, resolveWithin } = setUp(1);
  for (const [records, expected] of [
    [[], "Error: EAI_AGAIN"],
    [["10.0.0.1"], ["10.0.0.1"]],
    [[], ["10.0.0.1"]],
  ] as const) {
    dns.records = [...records];
    assert.deepEqual(await resolveWithin(1), expected);
    clock.advance(1_000);
  }
});

test("each address of a name comes first in turn, even if the name server rotates them too", async () => {
  const { clock, dns, resolver, resolveWithin } = setUp(1);
  dns.records = ["10.0.0.1", "10.0.0.2"];
  assert.deepEqual(await resolveWithin(1), ["10.0.0.1", "10.0.0.2"]);
  dns.records = dns.records.toReversed();
  clock.advance(1_000);
  assert.deepEqual(await resolveWithin(1), ["10.0.0.2", "10.0.0.1"]);
  assert.deepEqual([await resolver.resolve("::1"), await resolver.resolve(""), dns.lookups], [undefined, undefined, 2]);
});
