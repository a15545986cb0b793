/** Generates commands with flows, locks and custom keys, and checks what must hold between parents and children. */
import assert from "node:assert/strict";
import { EMPTY_BYTES, mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import type { KvMachine } from "../../../core/kv/machine/machine.ts";
import type { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { decodeJobReference, encodeJobReference } from "../commands/job-reference.ts";
import { readDetail, type DetailLookupResults } from "../state/reads/detail-lookups.ts";
import { ACTIVE, BLOCKED, CANCELED, COMPLETED, isWaitingForChildren, listOf, CANCELING } from "../state/records/queue-records.ts";
import { ackAndClaimCommand, addCommand, namedRecords } from "./queue-commands.ts";
import { FAILURE_POLICIES, type AddCommand, KEY_MODES } from "../commands/job-commands.ts";
import type { ImportedJobId, JobHistory } from "../commands/import-commands.ts";
import type { JobPlacement } from "../commands/job-layouts.ts";
import type { QueueCommand } from "../commands/queue-command.ts";
import { packSettings } from "../commands/queue-settings.ts";
import type { Ack } from "../commands/run-commands.ts";

const NONE = Number.POSITIVE_INFINITY;
const ALL_LISTS = 0xffff;
const LOCKS = ["a", "a", "a", "a", "a", "a", "b", ""].map((lock) => mapKeyToBytes(lock));
const KEYS = [1, 2].map((name) => Uint8Array.of(KEY_MODES.indexOf("custom"), name));
const OPENS = { initialSettings: packSettings({ promotesOnClaim: 1, completedMaxCount: NONE }), wantsEvents: true };

/** An operation of a transaction. */
export interface QueueOp {
  readonly kind: "record";
  readonly key: Uint8Array;
  readonly command: QueueCommand;
}

/** It uses the fields that QueueCommandGenerator omits, on the same job IDs, so that both kinds of client meet. */
export class MixedCommandGenerator {
  readonly #random: SimRandom;
  readonly #prefixes: readonly Uint8Array[];
  readonly #ids: number;
  #imports = 0;

  constructor(random: SimRandom, prefixes: readonly Uint8Array[], ids: number) {
    this.#random = random;
    this.#prefixes = prefixes;
    this.#ids = ids;
  }

  command(machine: KvMachine, prefix: Uint8Array, lease: string): QueueCommand {
    const random = this.#random;
    // A caller's clock may be wrong.
    const nowMs = Math.max(1, machine.data.wallMsAt(machine.clockMs) + random.pick([0, 0, 0, -5_000, 5_000]));
    const choice = random.below(12);
    if (choice < 3) return this.#add(nowMs);
    const running = [ACTIVE, CANCELING].flatMap((list) => namedRecords(machine, mapKey(prefix), list));
    const run = running.length > 0 && random.chance(0.9) ? random.pick(running) : undefined;
    const id = run?.name ?? this.#id();
    if (choice > 7) return this.#change(this.#storedId(machine, prefix), id, nowMs);
    const token = run && random.chance(0.5) ? machine.unversioned.header(run.ref).tiebreak + Number(random.chance(0.1)) : 0;
    const acks = choice === 3 || (run && random.chance(0.7)) ? [this.#ack(id, token)] : [];
    const standingLock = random.chance(0.3) ? LOCKS[0] : undefined;
    if (standingLock !== undefined && random.chance(0.3)) return { kind: "withdrawClaim", lease, lock: standingLock };
    return ackAndClaimCommand(standingLock || random.chance(0.7) ? lease : undefined, {
      serial: undefined,
      nowMs,
      acks,
      maxJobs: choice === 3 ? 0 : 1,
      line: "any",
      lock: random.pick(LOCKS),
      lockMs: random.pick([50, 30_000, 30_000]),
      workerName: this.#bytes([0, 3]),
      standingLock,
      rateLimit: !standingLock && random.chance(0.3) ? { rateMax: random.pick([1, 2]), rateWindowMs: 1_000 } : undefined,
    });
  }

  /** Returns a tree of jobs. Some of them exist already, or occur twice. */
  flow(nowMs: number): QueueOp[] {
    const random = this.#random;
    if (random.chance(0.15)) return this.#importedFlow(nowMs);
    const ops: QueueOp[] = [];
    const add = (id: string, reference: Uint8Array | undefined, depth: number): void => {
      const key = random.pick(this.#prefixes);
      const children = depth === 0 ? random.pick([1, 1, 1, 2, 2, 2, 10]) : depth === 1 ? random.pick([0, 0, 0, 1]) : 0;
      const parent = reference && { reference, ifFailed: random.pick(FAILURE_POLICIES), isNew: true };
      ops.push({
        kind: "record",
        key,
        command: addCommand(id, { ...this.#template(), nowMs, parent, waitsForChildren: children > 0 }),
      });
      for (let at = 0; at < children; at++)
        add(random.chance(0.4) ? mapKey(this.#id()) : `${id}.${at}`, encodeJobReference(key, mapKeyToBytes(id)), depth + 1);
    };
    add(random.chance(0.3) ? mapKey(this.#id()) : `flow${random.below(this.#ids)}`, undefined, 0);
    return ops;
  }

  /** A parent with one child that has ended, and one that is pending. */
  #importedFlow(nowMs: number): QueueOp[] {
    const random = this.#random;
    const key = random.pick(this.#prefixes);
    const newJob = (): ImportedJobId => ({ id: mapKeyToBytes(`imported${this.#imports++}`), addedAt: nowMs });
    const [parent, child, ended] = [newJob(), newJob(), newJob()];
    const referenceOf = ({ id }: ImportedJobId): Uint8Array => encodeJobReference(key, id);
    const add = ({ id }: ImportedJobId): AddCommand =>
      addCommand(mapKey(id), { ...this.#template(), nowMs, delayMs: 0, placement: "back" });
    const state = { state: random.pick(["waiting", "delayed", "failed"] as const), at: nowMs + this.#delayMs() };
    const commands: QueueCommand[] = [
      add(parent),
      { kind: "importJob", ...parent, state: "waitingForChildren", at: 0, history: this.#history(EMPTY_BYTES) },
      { kind: "importChild", ...parent, child: referenceOf(ended), state: "completed", value: this.#bytes([0, 5]) },
      { kind: "importChild", ...parent, child: referenceOf(child), state: "pending", value: EMPTY_BYTES },
      add(child),
      { kind: "importJob", ...child, ...state, history: this.#history(referenceOf(parent)) },
      { kind: "importJob", ...parent, addedAt: nowMs + random.below(2), ...state },
    ];
    return commands.map((command) => ({ kind: "record", key, command }));
  }

  #history(parent: Uint8Array): JobHistory {
    const random = this.#random;
    const runs = random.below(3);
    return {
      delayMs: this.#delayMs(),
      startedAt: runs,
      attemptsStarted: runs,
      attemptsMade: runs,
      stalls: runs,
      wasStalled: runs === 2,
      progress: this.#bytes([0, 9]),
      error: this.#bytes([0, 5, 1_025]),
      stack: this.#bytes([0, 40]),
      parent,
      ifFailed: random.pick(FAILURE_POLICIES),
      failedChild: EMPTY_BYTES,
      log: Array.from({ length: runs }, () => ({ row: this.#bytes([0, 9]) })),
    };
  }

  #add(nowMs: number): AddCommand {
    const random = this.#random;
    const id = random.chance(0.3) ? "" : mapKey(this.#id());
    const job = { ...this.#template(), nowMs, isNumbered: true, isPinned: random.chance(0.2) };
    if (random.chance(0.3))
      return addCommand(id, {
        ...job,
        parent: { reference: this.#reference(), ifFailed: random.pick(FAILURE_POLICIES), isNew: false },
      });
    const key = { key: random.pick(KEYS), keyWindowMs: random.pick([0, 150, 3_000]), keyRules: random.below(16) };
    return addCommand(id, random.chance(0.8) ? { ...job, ...key } : job);
  }

  #template(): Partial<AddCommand> {
    const random = this.#random;
    return {
      ...OPENS,
      payload: this.#bytes([0, 3, 3, 3, 1_025]),
      metadata: this.#bytes([0, 2, 2, 1_025]),
      keepsPayload: random.chance(0.5),
      priority: random.pick([0, 0, 0, 7]),
      maxAttempts: 2,
      delayMs: this.#delayMs(),
      placement: this.#placement(),
    };
  }

  #ack(id: Uint8Array, token: number): Ack {
    const random = this.#random;
    const others = ["retry", "retry", "release", "waitForChildren", "waitForChildren", "unclaim"] as const;
    const outcome = random.chance(0.6) ? random.pick(["complete", "giveUp"] as const) : random.pick(others);
    const retention = {
      maxCount: random.pick([0, 2, NONE]),
      maxAgeMs: random.pick([50, NONE]),
      maxRemovals: random.pick([1, 99]),
    };
    return {
      id,
      token,
      lock: random.pick(LOCKS),
      outcome,
      delayMs: this.#delayMs(),
      placement: this.#placement(),
      value:
        outcome === "waitForChildren" ? random.pick([EMPTY_BYTES, EMPTY_BYTES, this.#reference()]) : this.#bytes([0, 5, 1_025]),
      stack: this.#bytes([0, 40, 1_025]),
      checksCompletion: true,
      retention: random.chance(0.5) ? retention : undefined,
    };
  }

  #change(id: Uint8Array, runningId: Uint8Array, nowMs: number): QueueCommand {
    const random = this.#random;
    const flag = random.chance(0.5);
    const lists = random.pick([ALL_LISTS, ALL_LISTS, random.below(1 << 10)]);
    const requeue = { kind: "requeue", id, lists, nowMs, placement: this.#placement() } as const;
    const log = { kind: "log", id, row: this.#bytes([0, 9, 900]), maxRows: NONE } as const;
    if (random.chance(0.01))
      return { kind: "delete", isForced: true, releasesParent: flag, initialSettings: OPENS.initialSettings };
    return random.pick<QueueCommand>([
      { ...requeue, resetsAttempts: flag },
      { ...requeue, resetsStarts: flag },
      { kind: "remove", id, lists, releasesParent: true, ignoresPin: flag },
      {
        kind: "remove",
        id,
        lists,
        releasesParent: true,
        includesAncestors: true,
        isSilent: true,
        enteredBy: flag && lists % 2 === 0 ? 0 : 2 ** 52,
      },
      { kind: "renewLock", id: runningId, lock: random.pick(LOCKS), lockMs: 100, outlivesWorker: flag },
      { kind: "stall", id: runningId },
      { kind: "update", id, payload: this.#bytes([0, 3, 1_025, 3_000]) },
      { kind: "update", id, nowMs, delayMs: this.#delayMs() },
      { kind: "update", id, priority: random.pick([0, 7]), placement: flag ? "front" : "back" },
      { kind: "progress", id, value: this.#bytes([0, 9, 9, 2_000]) },
      log,
      { ...log, row: flag ? log.row : undefined, maxRows: random.pick([0, 1, 2]) },
      { kind: "detach", id },
      { kind: "removeKey", id: flag ? id : EMPTY_BYTES, key: random.pick(KEYS) },
      { kind: "holdClaims", ...OPENS, forMs: random.pick([0, 500]) },
      {
        kind: "configure",
        settings: { [flag ? "hasFixedWindow" : "promotesOnClaim"]: random.below(2) },
        reservedNumbers: random.below(40),
      },
      flag ? { kind: "trimEvents", maxCount: 1 } : { kind: "publish", value: this.#bytes([9]) },
    ]);
  }

  #placement(): JobPlacement | undefined {
    const random = this.#random;
    return random.chance(0.2) ? undefined : random.pick<JobPlacement>(["back", "back", "front", "frontIfPlain", "delayed"]);
  }

  #storedId(machine: KvMachine, prefix: Uint8Array): Uint8Array {
    const jobs = namedRecords(machine, mapKey(prefix), this.#random.below(CANCELED + 1));
    return jobs.length > 0 ? this.#random.pick(jobs).name : this.#id();
  }

  #id(): Uint8Array {
    return mapKeyToBytes(`j${this.#random.below(this.#ids)}`);
  }

  #reference(): Uint8Array {
    return encodeJobReference(this.#random.pick(this.#prefixes), this.#id());
  }

  #delayMs(): number {
    return this.#random.pick([0, 0, 0, 0, 1, 100, 2_000]);
  }

  #bytes(lengths: readonly number[]): Uint8Array {
    return new Uint8Array(this.#random.pick(lengths)).fill(this.#random.below(256));
  }
}

/** Asserts that no parent waits forever: each has a pending child, and each of those exists and has not completed. */
export function checkWaitingParents(machine: KvMachine, prefix: Uint8Array): void {
  const { queues } = machine.features;
  const { store } = queues;
  for (const { name, ref } of namedRecords(machine, mapKey(prefix), BLOCKED)) {
    if (!isWaitingForChildren(store.job(ref))) continue;
    const query = { kind: "children", id: mapKey(name), state: "pending", offset: 0, limit: 100 } as const;
    const { children } = readDetail(queues, store.findQueue(prefix), query, 0) as DetailLookupResults["children"];
    assert.ok(children.length > 0, `${query.id} waits for a child`);
    for (const { reference } of children) {
      const child = decodeJobReference(mapKeyToBytes(reference))!;
      const childRef = store.findJob(child.prefix, child.id);
      assert.ok(childRef !== 0 && listOf(store.job(childRef)) !== COMPLETED, `${query.id} waits for a child that can end`);
    }
  }
}
