import assert from "node:assert/strict";
import { test } from "node:test";
import { mapKeyToBytes } from "../../../core/bytes.ts";
import { addCommand, registerCommand } from "../test/queue-commands.ts";
import { apply, newMachine } from "../../../core/kv/test/apply-helpers.ts";
import { QueueWaits } from "./queue-waits.ts";
import { QUEUE_COMMAND_SET } from "../commands/queue-codecs.generated.ts";

test("a new job wakes one worker at once, even behind waits whose leases belong to no worker", () => {
  const machine = newMachine();
  const key = mapKeyToBytes("q/");
  const leases = [1, 2, 3, 4].map((id) => String(id).padStart(16, "0"));
  const ended: number[] = [];
  const waits = new QueueWaits({ machine, clockMs: () => 0, log: () => {}, resume: ({ call }) => ended.push(call.call) });
  for (const [id, lease] of leases.entries()) {
    if (id >= 2) {
      apply(machine, (batch) => {
        batch.grantLease(lease, 1_000);
        batch.record(QUEUE_COMMAND_SET, key, registerCommand(lease));
      });
    }
    const read = { call: id, consistency: "linearizable", minRevision: 0, timeoutMs: 25_000 } as const;
    waits.add({
      call: { kind: "lookup", ...read, key, query: new Uint8Array(0), waitMs: 20_000 },
      query: { kind: "claimable", lease, capacity: 10, wantsPoisonJobs: true },
      waitUntil: 20_000,
    });
  }
  waits.step(0);
  assert.equal(ended.length, 0);
  apply(machine, (batch) => batch.record(QUEUE_COMMAND_SET, key, addCommand("j")));
  waits.step(0);
  assert.deepEqual(ended, [0, 1, 2]);
});
