/** How the kinds of records share the quota, applied directly to state machines. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { CommandBatch } from "../core/kv/commands/command.ts";
import type { KvMachine } from "../core/kv/machine/machine.ts";
import { ResultReader } from "../core/kv/results/result.ts";
import { newMachine, nextEntry } from "../core/kv/test/apply-helpers.ts";
import { bytesOf } from "../core/kv/test/model.ts";
import { readAckAndClaimResult } from "./queues/commands/ack-and-claim-result.ts";
import { QUEUE_COMMAND_SET } from "./queues/commands/queue-codecs.generated.ts";
import type { QueueCommand } from "./queues/commands/queue-command.ts";
import { TYPE_COMPLETED_JOB, TYPE_FAILED_JOB, TYPE_UNFINISHED_JOB } from "./queues/state/records/queue-records.ts";
import { ackAndClaimCommand, ackOf, addCommand, registerCommand } from "./queues/test/queue-commands.ts";
import { LIMITER_COMMAND_SET } from "./rate-limits/commands/limiter-codecs.generated.ts";
import { COUNTERS } from "./rate-limits/state/counter-records.ts";
import { WEB_SESSION_COMMAND_SET } from "./web-sessions/commands/web-session-codecs.generated.ts";
import { WEB_SESSIONS } from "./web-sessions/state/web-session-records.ts";

const QUOTA = 2 << 20;
const LEASE = "0000000000000001";
const DATA = new Uint8Array(900);

interface Kind {
  readonly type: number;
  readonly minBytes: number;
  add(batch: CommandBatch, prefix: Uint8Array, name: string): void;
}

const JOBS: Kind = {
  type: TYPE_UNFINISHED_JOB,
  minBytes: QUOTA / 32,
  add: (batch, prefix, name) => batch.record(QUEUE_COMMAND_SET, prefix, addCommand(name, { payload: DATA })),
};
const LIMITS: Kind = {
  type: COUNTERS.entryType,
  minBytes: QUOTA / 64,
  add(batch, prefix, name) {
    const key = bytesOf(name.padEnd(100));
    batch.record(LIMITER_COMMAND_SET, prefix, { kind: "consume", key, maxKeys: 1e9, cost: 1, max: 5, windowMs: 1_000 });
  },
};
const SESSIONS: Kind = {
  type: WEB_SESSIONS.entryType,
  minBytes: QUOTA / 32,
  add(batch, prefix, name) {
    const id = bytesOf(name);
    const session = { id, ttlMs: 1_000, expected: id, generation: id, cookie: id, data: DATA };
    batch.record(WEB_SESSION_COMMAND_SET, prefix, {
      kind: "add",
      contents: "unindexed",
      user: new Uint8Array(0),
      expectedCookie: new Uint8Array(0),
      wasEmpty: false,
      ...session,
    });
  },
};
const KINDS = [JOBS, LIMITS, SESSIONS];

class Store {
  readonly machine: KvMachine = newMachine();
  #names = 0;

  constructor() {
    this.apply((batch) => {
      batch.setStorageQuota(QUOTA);
      batch.grantLease(LEASE, 86_400_000);
    });
  }

  apply(build: (batch: CommandBatch) => void): ResultReader {
    const { machine } = this;
    machine.begin(nextEntry(machine, build), true);
    while (!machine.step(1_000));
    return new ResultReader(machine.results());
  }

  bytesOf(type: number): number {
    return this.machine.unversioned.bytesOfType(type);
  }

  /** Fills so many new prefixes, one after another, and returns the size of their kind. */
  flood({ type, add }: Kind, prefixes = 1): number {
    for (let left = prefixes; left > 0; left--) {
      const prefix = bytesOf(`${this.#names++}/`);
      for (let before = -1; before < this.bytesOf(type);) {
        before = this.bytesOf(type);
        this.apply((batch) => {
          for (let at = 0; at < 20; at++) add(batch, prefix, String(this.#names++));
        });
        this.#evict();
      }
    }
    return this.bytesOf(type);
  }

  /** Completes and fails so many jobs, one at a time, in a queue that would retain them all. Returns their sizes. */
  finishJobs(count: number): number[] {
    const run = (command: QueueCommand) => this.apply((batch) => batch.record(QUEUE_COMMAND_SET, bytesOf("done/"), command));
    run({ ...registerCommand(LEASE), settings: { completedMaxCount: Infinity, failedMaxCount: Infinity } });
    for (let at = 0; at < 2 * count; at++) {
      run(addCommand(String(this.#names++), { payload: DATA }));
      const results = run(ackAndClaimCommand(LEASE, { serial: this.machine.appliedIndex, maxJobs: 1 }));
      results.next();
      const outcome = at % 2 === 0 ? "complete" : "giveUp";
      const acks = readAckAndClaimResult(results.body())!.claims.map((job) => ackOf(job, { outcome, value: DATA }));
      run(ackAndClaimCommand(LEASE, { acks }));
    }
    this.#evict();
    return [this.bytesOf(TYPE_COMPLETED_JOB), this.bytesOf(TYPE_FAILED_JOB)];
  }

  #evict(): void {
    while (this.machine.nextMaintenanceAt() <= this.machine.clockMs) this.apply(() => {});
  }
}

test("any kind may use what is free", () => {
  for (const kind of KINDS) assert.ok(new Store().flood(kind, 5) > 0.7 * QUOTA);
  for (const bytes of new Store().finishJobs(300)) assert.ok(bytes > QUOTA / 5);
});

/** @guarantee rate-limits */
test("floods of all other kinds leave a kind its minimum, and keys an eighth", () => {
  for (const victim of KINDS) {
    const store = new Store();
    store.finishJobs(300);
    for (const kind of KINDS) if (kind !== victim) store.flood(kind, 40);
    const bytes = store.flood(victim, 8);
    assert.ok(bytes > 0.75 * victim.minBytes && bytes < 1.5 * victim.minBytes, `type ${victim.type} got ${bytes} bytes`);
    for (const type of [TYPE_COMPLETED_JOB, TYPE_FAILED_JOB]) assert.ok(store.bytesOf(type) > 0.9 * (QUOTA / 64));
    assert.ok(store.machine.usedBytes <= (7 / 8) * QUOTA);
  }
});

test("finished jobs are evicted before anything is rejected", () => {
  for (const kind of KINDS) {
    const store = new Store();
    store.finishJobs(300);
    assert.ok(store.flood(kind) > 0.99 * new Store().flood(kind));
  }
});

test("a burst that outruns eviction takes no other kind's minimum", () => {
  const store = new Store();
  store.finishJobs(300);
  store.apply((batch) => {
    for (let at = 0; at < 2_000; at++) SESSIONS.add(batch, bytesOf("burst/"), String(at));
  });
  assert.ok(store.machine.usedBytes <= (7 / 8) * QUOTA - JOBS.minBytes - LIMITS.minBytes + 2_000);
});
