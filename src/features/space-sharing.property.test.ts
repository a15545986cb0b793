/** How limiters and session stores share their space, applied directly to state machines. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { createCaller } from "../core/kv/auth/caller.ts";
import type { CommandBatch } from "../core/kv/commands/command.ts";
import type { KvMachine } from "../core/kv/machine/machine.ts";
import { ResultReader } from "../core/kv/results/result.ts";
import { nextEntry, newMachine, restore, serialize, apply } from "../core/kv/test/apply-helpers.ts";
import { bytesOf } from "../core/kv/test/model.ts";
import { LIMITER_COMMAND_SET } from "./rate-limits/commands/limiter-codecs.generated.ts";
import { WEB_SESSION_COMMAND_SET } from "./web-sessions/commands/web-session-codecs.generated.ts";

const KINDS: Readonly<Record<string, (batch: CommandBatch, prefix: Uint8Array, name: Uint8Array) => void>> = {
  limiter: (batch, prefix, key) =>
    batch.record(LIMITER_COMMAND_SET, prefix, { kind: "consume", key, maxKeys: 1e9, cost: 1, max: 5, windowMs: 1_000 }),
  "session store": (batch, prefix, id) =>
    batch.record(WEB_SESSION_COMMAND_SET, prefix, {
      kind: "add",
      contents: "unindexed",
      user: new Uint8Array(0),
      expectedCookie: new Uint8Array(0),
      wasEmpty: false,
      id,
      ttlMs: 1_000,
      expected: id,
      generation: id,
      cookie: id,
      data: id,
    }),
};

for (const [kind, add] of Object.entries(KINDS)) {
  /** Returns how many of `count` new entries the prefix has accepted. */
  const fill = (machine: KvMachine, prefix: string, count: number, user?: string): number => {
    const entry = nextEntry(machine, (batch) => {
      for (let at = 0; at < count; at++) {
        add(batch, bytesOf(prefix), bytesOf(String(at)));
        if (user !== undefined) batch.setCaller(createCaller({ user }));
      }
    });
    machine.begin(entry, true);
    while (!machine.step(1_000));
    let accepted = 0;
    for (const results = new ResultReader(machine.results()); results.next();) if (results.body()[0] === 0) accepted++;
    return accepted;
  };
  const flood = (prefixes: number, user?: string, quotaMiB = 4): KvMachine => {
    const machine = newMachine();
    machine.unversioned.quotaBytes = quotaMiB << 20;
    for (let at = 0, count = 400 * quotaMiB; at < prefixes; at++) count = fill(machine, `flood${at}/`, count, user) + 1;
    return machine;
  };

  /** @guarantee rate-limits */
  test(`a user leaves space for another's ${kind}, however many they fill, also after a snapshot`, () => {
    const original = flood(60, "eve");
    const machine = restore(serialize(original), original.appliedIndex)!;
    assert.deepEqual([fill(original, "more/", 50, "eve") < 5, fill(machine, "more/", 50, "eve") < 5], [true, true]);
    assert.deepEqual([fill(machine, "ann/", 100, "ann"), fill(machine, "application/", 100)], [100, 100]);
    apply(machine, () => {}, 10_000);
    while (machine.unversioned.bytes > 0) apply(machine, () => {});
    assert.ok(fill(machine, "more/", 500, "eve") === 500, "expired entries no longer count");
  });

  test(`a ${kind} has space beside twelve full ones of the same user, or of the application`, () => {
    for (const user of ["eve", undefined]) assert.equal(fill(flood(12, user, 16), "logins/", 1, user), 1);
  });
}
