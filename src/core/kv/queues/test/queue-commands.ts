/** Builds queue commands for tests, and drives a state machine with them. */
import assert from "node:assert/strict";
import type { SimRandom } from "../../../../testing/simulated/sim-random.ts";
import { mapKey, mapKeyToBytes } from "../../../bytes.ts";
import { QUEUE_CLAIM_BYTES_MAX, QUEUE_CLAIM_BYTES_MIN } from "../../../limits.ts";
import { KvMachine } from "../../machine/machine.ts";
import { SnapshotRestorer } from "../../snapshots/snapshot-restorer.ts";
import { readSnapshot, stateHash, type SnapshotSerializer } from "../../snapshots/snapshot-serializer.ts";
import { createTable } from "../../table/packed-table.ts";
import { NO_LIST } from "../../unversioned/record-format.ts";
import { recordsOf } from "../../unversioned/unversioned-store.ts";
import type { Exchange, NewJob, QueueCommand, WorkerRegistration, Settlement } from "../queue-command.ts";
import type { StoredSettings } from "../queue-settings.ts";

const EMPTY = new Uint8Array(0);
const NONE = Number.POSITIVE_INFINITY;

export function addCommand(id: string, job: Partial<NewJob> = {}): QueueCommand {
  const defaults = { options: EMPTY, payload: EMPTY, priority: 0, delayMs: 0, maxAttempts: 3, maxStalls: 3 };
  return { kind: "add", id: mapKeyToBytes(id), group: EMPTY, key: EMPTY, keyMs: 0, ...defaults, ...job };
}

export function registerCommand(lease: string, registration: Partial<WorkerRegistration> = {}): QueueCommand {
  return { kind: "register", lease, serial: 0, lastToken: 0, isClosing: false, info: EMPTY, ...registration };
}

export function exchangeCommand(lease: string, exchange: Partial<Exchange>): QueueCommand {
  const defaults = { serial: 0, settlements: [], maxJobs: 0, maxBytes: QUEUE_CLAIM_BYTES_MAX, wantsSuspect: false };
  return { kind: "exchange", lease, ...defaults, ...exchange };
}

export function settlementOf({ id, token }: Pick<Settlement, "id" | "token">, settlement: Partial<Settlement> = {}): Settlement {
  return { id, token, outcome: "complete", delayMs: 0, value: EMPTY, stack: EMPTY, ...settlement };
}

/** What the generator needs to know to produce commands that usually have an effect. */
export interface CommandHints {
  readonly lease: string;
  readonly serial: number;
  readonly claims: readonly Pick<Settlement, "id" | "token">[];
}

/** Generates valid commands. */
export class QueueCommandGenerator {
  readonly #random: Pick<SimRandom, "below">;
  readonly #ids: number;

  /** `ids` is the number of distinct job IDs. */
  constructor(random: Pick<SimRandom, "below">, ids: number) {
    this.#random = random;
    this.#ids = ids;
  }

  command(hints: CommandHints): QueueCommand {
    const { lease, serial, claims } = hints;
    const choice = this.#random.below(40);
    if (choice < 13) return this.add();
    if (choice < 15) return { kind: "configure", settings: this.#settings() };
    if (choice < 18) return { kind: "retry", id: mapKeyToBytes(this.#id()) };
    if (choice < 19) return { kind: "remove", id: mapKeyToBytes(this.#id()), lists: 0xffff };
    if (choice < 20) return { kind: "delete" };
    if (choice < 23) {
      const lastToken = this.#pick([0, ...claims.map(({ token }) => token)]);
      return { ...registerCommand(lease, { serial, lastToken, isClosing: this.#oneIn(6) }), settings: this.#rareSettings() };
    }
    return exchangeCommand(lease, {
      serial,
      settlements: claims.filter(() => this.#oneIn(2)).map((claim) => this.settlement(claim)),
      maxJobs: this.#pick([0, 1, 1, 2, 5, 20]),
      maxBytes: this.#pick([QUEUE_CLAIM_BYTES_MIN, QUEUE_CLAIM_BYTES_MAX]),
      wantsSuspect: this.#oneIn(4),
    });
  }

  add(): QueueCommand {
    const command = addCommand(this.#id(), {
      payload: this.#bytes([0, 3, 200, 1_024, 1_025, 3_000]),
      priority: this.#pick([0, 0, 0, -1, 7]),
      delayMs: this.#delayMs(),
      maxAttempts: this.#pick([1, 2, 9]),
      maxStalls: this.#pick([0, 1, 3]),
    });
    return { ...command, settings: this.#rareSettings() };
  }

  settlement(claim: Pick<Settlement, "id" | "token">): Settlement {
    return settlementOf(claim, {
      token: claim.token + Number(this.#oneIn(12)),
      outcome: this.#pick(["complete", "complete", "fail", "fail", "giveUp", "release", "defer"]),
      delayMs: this.#delayMs(),
      value: this.#bytes([0, 5, 900]),
      stack: this.#bytes([0, 40]),
    });
  }

  #settings(): Partial<StoredSettings> {
    const choices: readonly Partial<StoredSettings>[] = [
      { paused: Number(this.#oneIn(3)) },
      { globalConcurrency: this.#pick([1, 3, NONE]) },
      { rateMax: this.#pick([1, 3, 8, NONE]), rateWindowMs: this.#pick([50, 1_000, 6_400]) },
      { rateMax: this.#pick([2, 5]), rateWindowMs: 6_400 },
      { maxBacklog: this.#pick([3, 50, NONE]) },
      { completedMaxCount: this.#pick([0, 2, NONE]), completedMaxAgeMs: this.#pick([0, 300, 5_000, NONE]) },
      { failedMaxCount: this.#pick([0, 2, NONE]), failedMaxAgeMs: this.#pick([0, 300, 5_000, NONE]) },
    ];
    return this.#pick(choices);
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
  return { hash: stateHash(machine), bytes: unversioned.bytes, bytesByType, upkeepAt: machine.nextUpkeepAt(), index };
}
