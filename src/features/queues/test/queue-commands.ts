/** Builds queue commands for tests, and drives a state machine with them. */
import assert from "node:assert/strict";
import type { SimRandom } from "../../../testing/simulated/sim-random.ts";
import { mapKey, mapKeyToBytes } from "../../../core/bytes.ts";
import { KvMachine } from "../../../core/kv/machine/machine.ts";
import { SnapshotRestorer } from "../../../core/kv/snapshots/snapshot-restorer.ts";
import { readSnapshot, type SnapshotSerializer } from "../../../core/kv/snapshots/snapshot-serializer.ts";
import { createTable } from "../../../core/kv/table/packed-table.ts";
import type { RecordRef } from "../../../core/kv/table/table.ts";
import { NO_LIST } from "../../../core/kv/unversioned/record-format.ts";
import { recordsOf } from "../../../core/kv/unversioned/unversioned-store.ts";
import { packScheduleDefinition, type QueueCommand, type ScheduleStep, type OpeningCommand } from "../commands/queue-command.ts";
import { SCHEDULES, BLOCKED, CANCELED, DELAYED, FAILED } from "../state/records/queue-records.ts";
import type { StoredSettings } from "../commands/queue-settings.ts";
import { QUEUE_CLAIM_BYTES_MAX, QUEUE_CLAIM_BYTES_MIN } from "../limits.ts";
import { stateHash } from "../../../core/kv/test/state-hash.ts";
import type { JobTemplate } from "../commands/job-layouts.ts";
import type { AckAndClaim, Ack, WorkerRegistration } from "../commands/run-commands.ts";
import type { AddCommand } from "../commands/job-commands.ts";
import type { QueueListener } from "../state/records/queue-store.ts";

const EMPTY = new Uint8Array(0);
const NONE = Number.POSITIVE_INFINITY;
const GROUPS = ["a", "a", "b", "c"];
/** Each starts with its mode. */
const KEYS = ["", "", "", "", "", "\0k", "\x01k", "\x02k", "\x02k", "\x02l"];
/** A log rounds no claim within a window this short. */
const GROUP_WINDOWS_MS = [32, 64];
const RETRY = { kind: "requeue", lists: (1 << FAILED) | (1 << CANCELED), resetsStarts: true, startsOver: true } as const;
const PROMOTION = { kind: "requeue", lists: (1 << BLOCKED) | (1 << DELAYED) } as const;
const CANCEL = { kind: "cancel" } as const;

export const SILENT_LISTENER: QueueListener = {
  onQueueChanged: () => {},
  onJobEnded: () => {},
  onJobChanged: () => {},
  onRunCanceled: () => {},
  onScheduleSkipped: () => {},
  onActivity: () => {},
  onEvent: () => {},
  onEventsTrimmed: () => {},
  onEvicted: () => {},
  awaitsJobs: () => true,
};

export function addCommand(id: string, job: Partial<AddCommand> = {}): AddCommand {
  const defaults = { options: EMPTY, payload: EMPTY, priority: 0, delayMs: 0, maxAttempts: 3, maxStalls: 3 };
  return { kind: "add", id: mapKeyToBytes(id), group: EMPTY, key: EMPTY, keyWindowMs: 0, ...defaults, ...job };
}

export function registerCommand(lease: string, registration: Partial<WorkerRegistration> = {}): OpeningCommand {
  return { kind: "register", lease, serial: 0, lastToken: 0, isClosing: false, info: EMPTY, ...registration };
}

export function ackAndClaimCommand(lease: string | undefined, ackAndClaim: Partial<AckAndClaim>): QueueCommand {
  const defaults = { serial: 0, acks: [], maxJobs: 0, maxBytes: QUEUE_CLAIM_BYTES_MAX, line: "ready" } as const;
  return { kind: "ackAndClaim", lease, ...defaults, ...ackAndClaim };
}

export function ackOf({ id, token }: Pick<Ack, "id" | "token">, ack: Partial<Ack> = {}): Ack {
  return { id, token, outcome: "complete", delayMs: 0, value: EMPTY, stack: EMPTY, ...ack };
}

/** What the generator needs to know to produce commands that usually have an effect. */
export interface CommandHints {
  readonly lease: string;
  readonly serial: number;
  readonly claims: readonly Pick<Ack, "id" | "token">[];
  readonly schedules?: readonly Pick<ScheduleStep, "name" | "version">[];
  /** Jobs on which administrative commands may have an effect. */
  readonly ids?: readonly Uint8Array[];
  readonly wallMs?: number;
}

/** Generates valid commands. */
export class QueueCommandGenerator {
  readonly #random: Pick<SimRandom, "below">;
  readonly #ids: number;
  readonly #keepsFailedJobs: boolean;
  readonly #reports: QueueCommand[] = [];

  /** `ids` is the number of distinct job IDs. With `keepsFailedJobs`, no command changes their retention. */
  constructor(random: Pick<SimRandom, "below">, ids: number, keepsFailedJobs = false) {
    this.#random = random;
    this.#ids = ids;
    this.#keepsFailedJobs = keepsFailedJobs;
  }

  command(hints: CommandHints): QueueCommand {
    const { lease, serial, claims, ids = claims.map(({ id }) => id) } = hints;
    const choice = this.#random.below(62);
    const id = ids.length === 0 || this.#oneIn(5) ? mapKeyToBytes(this.#id()) : this.#pick(ids);
    if (this.#oneIn(8)) return this.#remoteWorkerCommand(hints, id);
    if (choice < 17) return this.add();
    if (choice < 20) return { kind: "configure", settings: this.#settings() };
    if (choice < 27) return { ...this.#pick([RETRY, RETRY, CANCEL, CANCEL, PROMOTION]), id };
    if (choice < 29) return { kind: "remove", id, lists: this.#pick([0xffff, 0xffff, this.#random.below(1 << 10)]) };
    if (choice < 30 && this.#oneIn(2)) return { kind: "delete" };
    if (choice < 32) return this.#groupCommand();
    if (choice < 35 || choice === 61) return this.#scheduleCommand(hints);
    if (choice < 37 && claims.length > 0) {
      const claim = this.ack(this.#pick(claims));
      return { kind: "progress", lease, id: claim.id, token: claim.token, value: this.#bytes([0, 9, 2_000]) };
    }
    if (choice < 38) {
      const lastToken = this.#pick([0, ...claims.map(({ token }) => token)]);
      return { ...registerCommand(lease, { serial, lastToken, isClosing: this.#oneIn(6) }), settings: this.#rareSettings() };
    }
    return ackAndClaimCommand(lease, {
      serial,
      acks: claims.filter(() => this.#oneIn(2)).map((claim) => this.ack(claim)),
      maxJobs: this.#pick([0, 1, 1, 2, 5, 20]),
      maxBytes: this.#pick([QUEUE_CLAIM_BYTES_MIN, QUEUE_CLAIM_BYTES_MAX]),
      line: this.#oneIn(4) ? "poison" : "ready",
    });
  }

  add(): QueueCommand {
    const command = addCommand(this.#id(), {
      ...this.#template(),
      key: mapKeyToBytes(this.#pick(KEYS)),
      keyWindowMs: this.#pick([0, 150, 3_000]),
      delayMs: this.#delayMs(),
    });
    return { ...command, settings: this.#rareSettings() };
  }

  ack(claim: Pick<Ack, "id" | "token">): Ack {
    return ackOf(claim, {
      token: claim.token + Number(this.#oneIn(12)),
      outcome: this.#pick(["complete", "complete", "fail", "fail", "giveUp", "release", "defer"]),
      delayMs: this.#delayMs(),
      value: this.#bytes([0, 5, 900]),
      stack: this.#bytes([0, 40]),
    });
  }

  #remoteWorkerCommand({ lease, claims }: CommandHints, id: Uint8Array): QueueCommand {
    if (this.#oneIn(3)) return { ...RETRY, id, payload: this.#template().payload };
    if (claims.length > 0 && !this.#oneIn(4)) this.#reports.push({ kind: "report", lease, ...this.ack(this.#pick(claims)) });
    else if (this.#reports.length === 0 || this.#oneIn(2)) return { kind: "confirm", lease, isConfirmed: this.#oneIn(3) };
    return this.#reports.at(-1)!;
  }

  #template(): JobTemplate {
    return {
      group: mapKeyToBytes(this.#oneIn(3) ? "" : this.#pick(GROUPS)),
      options: this.#bytes([0, 2]),
      payload: this.#bytes([0, 3, 3, 200, 1_024, 1_025, 3_000]),
      priority: this.#pick([0, 0, 0, 0, 0, -1, 7]),
      maxAttempts: this.#pick([1, 2, 9]),
      maxStalls: this.#pick([0, 1, 3, 3]),
    };
  }

  #groupCommand(): QueueCommand {
    const name = mapKeyToBytes(this.#pick(GROUPS));
    if (this.#oneIn(2)) return { kind: "pauseGroup", name, forMs: this.#pick([0, 0, 20, 500, 500, NONE]) };
    const rate = { rateMax: this.#pick([1, 2, NONE]), rateWindowMs: this.#pick(GROUP_WINDOWS_MS) };
    const concurrency = this.#pick([1, 1, 2, NONE]);
    return { kind: "configureGroup", name, limits: this.#pick([{}, { concurrency }, rate, { concurrency, ...rate }]) };
  }

  #scheduleCommand({ schedules = [{ name: Uint8Array.of(1), version: 1 }], wallMs = 50 }: CommandHints): QueueCommand {
    const name = Uint8Array.of(this.#pick([1, 2]));
    if (this.#oneIn(10)) return { kind: "removeSchedule", name };
    if (this.#oneIn(6)) return { kind: "pauseSchedule", name, isPaused: this.#oneIn(2) };
    if (this.#oneIn(6)) return { kind: "runSchedule", name, jobId: mapKeyToBytes(this.#id()) };
    if (schedules.length === 0 || this.#oneIn(3)) {
      // Only some templates are random, so that upserts repeat.
      const job = this.#oneIn(2) ? this.#template() : (addCommand("") as JobTemplate);
      const definition = packScheduleDefinition({
        timetable: Uint8Array.of(this.#pick([1, 2])),
        allowsOverlap: this.#oneIn(3),
        job,
      });
      return { kind: "upsertSchedule", name, definition, settings: this.#rareSettings() };
    }
    const times = { handledUntil: Math.max(0, wallMs - this.#pick([0, 0, 50])), dueAt: wallMs + this.#pick([0, 100, NONE]) };
    const jobId = mapKeyToBytes(this.#oneIn(5) ? "" : this.#id());
    return { kind: "advanceSchedule", ...this.#pick(schedules), ...times, jobId, hasMissed: this.#oneIn(4) };
  }

  #settings(): Partial<StoredSettings> {
    const choices: readonly Partial<StoredSettings>[] = [
      { paused: Number(this.#oneIn(3)) },
      { globalConcurrency: this.#pick([1, 3, NONE]) },
      { rateMax: this.#pick([1, 3, 8, NONE]), rateWindowMs: this.#pick([50, 1_000, 6_400]) },
      { rateMax: this.#pick([2, 5]), rateWindowMs: 6_400 },
      { groupConcurrency: this.#pick([1, 2, NONE]) },
      { groupConcurrency: 1 },
      { groupRateMax: this.#pick([1, 2, NONE]), groupRateWindowMs: this.#pick(GROUP_WINDOWS_MS) },
      { globalConcurrency: NONE, rateMax: NONE, paused: 0 },
      { maxBacklog: this.#pick([3, 6, 50, NONE]) },
      { completedMaxCount: this.#pick([0, 2, NONE]), completedMaxAgeMs: this.#pick([0, 300, 5_000, NONE]) },
      { failedMaxCount: this.#pick([0, 2, NONE]), failedMaxAgeMs: this.#pick([0, 300, 5_000, NONE]) },
    ];
    return this.#pick(this.#keepsFailedJobs ? choices.slice(0, -1) : choices);
  }

  #rareSettings(): Partial<StoredSettings> | undefined {
    return this.#oneIn(10) ? this.#settings() : undefined;
  }

  #id(): string {
    return `j${this.#random.below(this.#ids)}`;
  }

  #delayMs(): number {
    return this.#pick([0, 0, 0, 0, 1, 100, 2_000]);
  }

  #bytes(lengths: readonly number[]): Uint8Array {
    return new Uint8Array(this.#pick(lengths)).fill(this.#random.below(256));
  }

  #oneIn(count: number): boolean {
    return this.#random.below(count) === 0;
  }

  #pick<const T>(choices: readonly T[]): T {
    return choices[this.#random.below(choices.length)]!;
  }
}

/** Returns a machine that is restored from a snapshot, which was started after the entry at `index`. */
export function restoreSnapshot(reader: SnapshotSerializer, index: number, sliceBytes = 4_096): KvMachine {
  const restorer = new SnapshotRestorer({ table: createTable({ hashSeed: { low: sliceBytes, high: 3 } }) });
  for (let slice = reader.read(sliceBytes); slice !== undefined; slice = reader.read(sliceBytes))
    assert.equal(restorer.write(slice), undefined, "an applied state can be restored");
  const restored = restorer.finish({ index, term: 1 });
  assert.ok(restored instanceof KvMachine);
  return restored;
}

export function restoreCopy(machine: KvMachine, sliceBytes?: number): KvMachine {
  return restoreSnapshot(readSnapshot(machine), machine.appliedIndex, sliceBytes);
}

/** Returns the records in one of a queue's lists, with their names. */
export function namedRecords(
  {
    features: {
      queues: { store },
    },
  }: KvMachine,
  prefix: string,
  list: number,
): { readonly name: Uint8Array; readonly ref: RecordRef }[] {
  const queue = store.findQueue(mapKeyToBytes(prefix));
  const found = [];
  for (let ref = queue === undefined ? 0 : store.records.seek(queue.id + list); ref !== 0;) {
    const { rank, tiebreak } = store.records.header(ref);
    found.push({ name: store.nameOf(queue!, ref).slice(), ref });
    ref = store.records.seek(queue!.id + list, rank, tiebreak + 1);
  }
  return found;
}

export function scheduleVersions(machine: KvMachine, prefix: string): Pick<ScheduleStep, "name" | "version">[] {
  return namedRecords(machine, prefix, SCHEDULES).map(({ name, ref }) => ({
    name,
    version: machine.unversioned.header(ref).tiebreak,
  }));
}

/** Returns the replicated state, and what a machine derives from it. */
export function describeMachine(machine: KvMachine): unknown {
  const { unversioned } = machine;
  const lists = new Set([...recordsOf(unversioned)].map((ref) => (ref === 0 ? NO_LIST : unversioned.header(ref).list)));
  lists.delete(NO_LIST);
  const index = [...lists].map((list) => {
    const keys: string[] = [];
    for (let ref = unversioned.seek(list); ref !== 0;) {
      const { rank, tiebreak } = unversioned.header(ref);
      keys.push(mapKey(unversioned.key(ref)));
      ref = unversioned.seek(list, rank, tiebreak + 1);
    }
    assert.equal(unversioned.countOf(list), keys.length);
    return { keys, bytes: unversioned.bytesOf(list) };
  });
  const bytesByType = Array.from({ length: 16 }, (_, type) => unversioned.bytesOfType(type));
  return { hash: stateHash(machine), bytes: unversioned.bytes, bytesByType, maintenanceAt: machine.nextMaintenanceAt(), index };
}
