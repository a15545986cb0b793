/** Applies random actions to a state machine and the model side by side, and throws if any result differs. */
import { getHub, rebaseHub } from "./hub-registry.ts";
import { readSnapshot, type SnapshotSerializer } from "../snapshots/snapshot-serializer.ts";
import assert from "node:assert/strict";
import * as fc from "fast-check";
import { BATCH_PREFIX_BYTES } from "../../batch.ts";
import { FEATURE_LEVEL } from "../../feature-levels.ts";
import { CommandBatch } from "../commands/command.ts";
import { ByteWriter } from "../../bytes.ts";
import { leaseFromWords, leaseHigh, leaseLow } from "../table/lease-id.ts";
import { unpackLeaseKeys } from "../reads/lease-reads.ts";
import { KvMachine } from "../machine/machine.ts";
import { packTxn } from "../commands/txn-codec.ts";
import { decodeKv, type UnpackedKv } from "../table/packed-kv.ts";
import { PointResultReader, ReadBatch } from "../reads/point-reads.ts";
import type { RangeRequest } from "../commands/range-request.ts";
import { ResultReader } from "../results/result.ts";
import { SnapshotRestorer } from "../snapshots/snapshot-restorer.ts";
import type { Table } from "../table/table.ts";
import { decodeWatchEvent } from "../watches/event.ts";
import { WATCH_MESSAGE_OVERHEAD_BYTES, type PartLimits } from "../../limits.ts";
import { sessionId, type EntrySession } from "./model-sessions.ts";
import { runTxn, type ModelTxn } from "./model-txn.ts";
import { bytesOf, intervalOf, Model, textOf, type ModelEvent } from "./model.ts";
import type { ModelCommand, PlainCommand } from "./model-commands.ts";
import type { ModelKv } from "./model-store.ts";
import { toModelResults, appendTxn, increment, readOnlyTxn, toTxnCommand, txn } from "./txn-arbitraries.ts";
import { OP_TXN } from "../commands/command-header.ts";
import { stateHash } from "./state-hash.ts";
import type { MachineEntry } from "../machine/entry-applier.ts";
import type { WatchOutput, WatchRequest } from "../watches/watcher.ts";

export interface ModelHarnessOptions {
  readonly createTable: () => Table;
  /** Patches a state machine to create a mutant. */
  readonly mutate?: (machine: KvMachine) => void;
  readonly history: { readonly maxRevisions: number; readonly maxBytes: number };
  /** The limits above which watches receive a revision in parts. */
  readonly parts?: PartLimits;
}

export type Action =
  | {
      readonly do: "apply";
      readonly commands: readonly ModelCommand[];
      readonly session?: EntrySession | undefined;
      readonly elapsedMs: number;
      readonly slices: readonly number[];
      readonly peek: boolean;
    }
  | {
      readonly do: "range";
      readonly start: string;
      readonly end: string | undefined;
      readonly back: number | undefined;
      readonly limit: number;
      readonly order: RangeRequest["order"];
      readonly sortBy: RangeRequest["sortBy"];
      readonly keysOnly: boolean;
      readonly countOnly: boolean;
      readonly filter: number | undefined;
      readonly slice: number;
      readonly interleavesWrites: boolean;
    }
  | {
      readonly do: "scan";
      readonly start: string;
      readonly end: string | undefined;
      readonly order: RangeRequest["order"];
      readonly maxBytes: number;
      readonly commands: readonly ModelCommand[];
    }
  | { readonly do: "readTxn"; readonly txn: ModelTxn; readonly slice: number; readonly interleavesWrites: boolean }
  | { readonly do: "maintain"; readonly records: number }
  | {
      readonly do: "watch";
      readonly start: string;
      readonly end: string | undefined;
      readonly back: number | undefined;
      readonly prevKv: boolean;
      readonly only: "puts" | "deletes" | undefined;
      readonly initial: boolean;
      readonly ifCompacted: "throw" | "reset";
    }
  | { readonly do: "credit"; readonly watch: number; readonly bytes: number }
  | { readonly do: "progress" | "unwatch"; readonly watch: number }
  | { readonly do: "pump"; readonly records: number }
  | { readonly do: "snapshot" }
  | { readonly do: "readSnapshot"; readonly bytes: number }
  | { readonly do: "install"; readonly commands: readonly ModelCommand[] };

interface WatchState {
  readonly request: WatchRequest;
  readonly start: string;
  readonly end: string | undefined;
  /** The revision up to which the watch has received everything. */
  received: number;
  isProgressPending: boolean;
  reset: { readonly revision: number; readonly kvs: ModelKv[] } | undefined;
  /** The events received so far of an incomplete revision. */
  part: { readonly revision: number; readonly events: readonly ModelEvent[] } | undefined;
  /** Credit granted to the watch, minus the bytes that it has received. */
  creditBytes: number;
  isInitialPending: boolean;
  ended: boolean;
}

interface SnapshotCapture {
  readonly serializer: SnapshotSerializer;
  readonly hash: number;
  readonly index: number;
  readonly slices: Uint8Array[];
}

const UNLIMITED_RECORDS = 1_000_000;
/** Larger than any event that the actions generate. */
const EVENT_BYTES_MAX = 400;

export class ModelHarness {
  readonly model: Model;
  machine: KvMachine;
  readonly #options: ModelHarnessOptions;
  readonly #entries: MachineEntry[] = [];
  readonly #watches: Map<number, WatchState> = new Map();
  #watchIds = 0;
  #pendingSnapshot: SnapshotCapture | undefined = undefined;
  #lastSnapshot: SnapshotCapture | undefined = undefined;

  constructor(options: ModelHarnessOptions) {
    this.#options = options;
    this.model = new Model(options.history);
    this.machine = this.#mutate(new KvMachine({ table: options.createTable(), history: options.history }));
    // The hub survives when this state machine is replaced.
    Object.assign(getHub(this.machine).partLimits, options.parts);
  }

  run(actions: readonly Action[]): void {
    for (const action of actions) this.#act(action);
    this.#drain();
  }

  #mutate(machine: KvMachine): KvMachine {
    this.#options.mutate?.(machine);
    return machine;
  }

  #act(action: Action): void {
    switch (action.do) {
      case "apply":
        return this.#apply(action.commands, action.elapsedMs, action.slices, action.peek, action.session);
      case "range":
        return this.#range(action);
      case "scan":
        return this.#scan(action);
      case "readTxn":
        return this.#readTxn(action);
      case "maintain":
        this.machine.maintain(action.records);
        return;
      case "watch":
        return this.#watch(action);
      case "credit":
        this.#credit(this.#nthWatchId(action.watch), action.bytes);
        return;
      case "progress": {
        const watch = this.#watches.get(this.#nthWatchId(action.watch));
        if (watch === undefined) return;
        watch.isProgressPending = true;
        getHub(this.machine).requestProgress(watch.request.id);
        return;
      }
      case "unwatch":
        getHub(this.machine).remove(this.#nthWatchId(action.watch));
        this.#watches.delete(this.#nthWatchId(action.watch));
        return;
      case "pump":
        return this.#pump(action.records);
      case "snapshot":
        this.#pendingSnapshot?.serializer.cancel();
        this.#pendingSnapshot = {
          serializer: readSnapshot(this.machine),
          hash: stateHash(this.machine),
          index: this.machine.appliedIndex,
          slices: [],
        };
        return;
      case "readSnapshot":
        return this.#readSnapshot(action.bytes);
      case "install":
        return this.#install(action.commands);
    }
  }

  #nthWatchId(watch: number): number {
    const ids = [...this.#watches.keys()];
    return ids[watch % Math.max(1, ids.length)] ?? -1;
  }

  #apply(
    commands: readonly ModelCommand[],
    elapsedMs: number,
    slices: readonly number[],
    peek: boolean,
    session?: EntrySession,
  ): void {
    const entry = this.#propose(commands, elapsedMs, session);
    const expected = this.model.apply(entry.index, entry.clockMs, commands, session);
    this.machine.begin(entry, true);
    for (let i = 0; !this.machine.step(slices[i % slices.length]!); i++) {
      assert(i < 10_000, "applying an entry terminates");
      if (!peek) continue;
      this.#checkAll(this.machine.revision);
      this.#pump(2);
    }
    assert.equal(this.machine.revision, this.model.revision, "revision");
    assert.equal(this.machine.compactRevision, this.model.compactRevision, "compact revision");
    assert.equal(this.machine.appliedIndex, entry.index);
    assert.equal(this.machine.nextDue(), this.model.nextDue, "next due");
    const reader = new ResultReader(this.machine.results());
    for (const result of expected) {
      assert.equal(reader.next(), true);
      const prevKvs = reader.prevKvs().map(toModelKv);
      const { rejection, revision, succeeded, deleted, counter } = reader;
      if (rejection?.code === "resultNotCached") {
        assert.deepEqual(
          [result.rejection, revision, rejection.revision],
          [undefined, result.revision, result.revision],
          "the response was too large to cache",
        );
        continue;
      }
      if (reader.truncated) {
        assert.deepEqual(
          [result.rejection, revision, succeeded],
          [undefined, result.revision, result.succeeded],
          "a truncated result",
        );
        continue;
      }
      const results = reader.op === OP_TXN && rejection === undefined ? toModelResults(reader, toModelKv) : [];
      const renewed = Array.from({ length: reader.renewals }, (_, at) => reader.renewedTtlMs(at));
      assert.deepEqual(
        { rejection: rejection?.code, revision, succeeded, deleted, counter, prevKvs, renewed, results },
        result,
        "result",
      );
    }
    assert.equal(reader.next(), false);
    this.#checkAll(this.machine.revision);
    this.#checkLeases();
  }

  #checkLeases(): void {
    const { machine, model } = this;
    const { count, idHigh, idLow, ttlMs, dueMs } = machine.leaseColumns();
    const actual = Array.from({ length: count }, (_, at) => [leaseFromWords(idHigh[at]!, idLow[at]!), ttlMs[at], dueMs[at]]);
    const expected = model.leases.map((lease) => [lease.id, lease.ttlMs, lease.dueMs]);
    assert.deepEqual(actual.sort(), expected.sort(), "leases");
    for (const { id, ttlMs: expectedTtlMs, dueMs: expectedDueMs } of model.leases) {
      const reader = machine.lease(id, true);
      assert(reader !== undefined, "an existing lease can be read");
      while (!reader.step(2));
      const result = reader.result();
      assert(result !== "tooLarge");
      const keys = unpackLeaseKeys(result.keys, result.count).map(textOf);
      assert.deepEqual(
        [result.ttlMs, result.dueMs, keys],
        [expectedTtlMs, expectedDueMs, model.leaseKeys(id)],
        "the times and keys of a lease",
      );
    }
    assert.equal(machine.lease("00000000000000ee", true), undefined);
  }

  #propose(commands: readonly ModelCommand[], elapsedMs: number, sequencing?: EntrySession): MachineEntry {
    const { opened } = this.model.sessions;
    const packed = new ByteWriter(64);
    for (const command of commands) packed.raw(packCommand(command, opened));
    const session = sequencing && {
      ...splitId(sessionId(opened, sequencing.nth)),
      sequence: sequencing.sequence,
      acked: sequencing.acked,
    };
    const index = this.machine.appliedIndex + 1;
    const entry = {
      index,
      term: 1,
      clockMs: this.model.clockMs + elapsedMs,
      featureLevel: FEATURE_LEVEL,
      commands: packed.take(),
      count: commands.length,
      session,
    };
    this.#entries.push(entry);
    return entry;
  }

  /** Checks all current key-values with point reads and a range. */
  #checkAll(revision: number): void {
    const batch = new ReadBatch();
    const keys = ["a", "b", "ab", "c\0", "abc", "zz"];
    for (const key of keys) batch.get(bytesOf(key));
    const results = new PointResultReader(this.machine.read(batch.finish(), keys.length));
    assert.equal(results.revision, revision);
    for (const key of keys) {
      const result = results.next();
      assert(result !== "omitted");
      assert.deepEqual(result === undefined ? undefined : toModelKv(result), this.model.states[revision]!.get(key), "point read");
    }
    const reader = this.machine.range(fullRange(undefined));
    while (!reader.step(3));
    const result = reader.result();
    assert(!("rejected" in result));
    assert.deepEqual(unpack(result.kvs, result.returned), this.model.sorted(revision), "the range of all keys");
    assert.equal(result.count, this.model.states[revision]!.size);
  }

  #range(action: Action & { readonly do: "range" }): void {
    const { start, end, back, limit, order, sortBy, keysOnly, countOnly, filter } = action;
    const { model } = this;
    const revision = back === undefined ? undefined : model.revision - back;
    const bounds =
      filter === undefined ? {} : { minModRevision: model.revision - filter, maxCreateRevision: model.revision - (filter >> 1) };
    const request: RangeRequest = {
      interval: intervalOf(start, end),
      limit,
      order,
      sortBy,
      keysOnly,
      countOnly,
      revision,
      ...bounds,
    };
    const at = revision ?? model.revision;
    const before = { compact: model.compactRevision, revision: model.revision };
    const reader = this.machine.range(request);
    while (!reader.step(action.slice)) {
      if (action.interleavesWrites)
        this.#apply(
          [
            { op: "put", key: start === "" ? "a" : start, value: "passing" },
            { op: "deleteKey", key: "b" },
          ],
          1,
          [1],
          false,
        );
      this.machine.maintain(UNLIMITED_RECORDS);
    }
    const result = reader.result();
    if (at > before.revision) {
      assert.deepEqual(result, { rejected: "future", revision: before.revision });
    } else if ("rejected" in result) {
      assert.deepEqual(result, { rejected: "compacted", revision: before.compact + 1 });
      assert(at <= before.compact);
    } else {
      // A pin may keep a compacted revision readable, in which case the result must be correct.
      const all = model.within(start, end, at);
      const matching =
        filter === undefined
          ? all
          : all.filter((kv) => kv.modRevision >= bounds.minModRevision! && kv.createRevision <= bounds.maxCreateRevision!);
      const sign = order === "ascending" ? 1 : -1;
      const sorted = matching.sort((left, right) => sign * compareBy(sortBy, left, right));
      const page = countOnly ? [] : limit > 0 ? sorted.slice(0, limit) : sorted;
      assert.equal(result.count, all.length, "count");
      assert.equal(result.more, !countOnly && page.length < matching.length, "more");
      assert.deepEqual(
        unpack(result.kvs, result.returned),
        page.map((kv) => (keysOnly ? { ...kv, value: "" } : kv)),
        "range",
      );
    }
  }

  #readTxn(action: Action & { readonly do: "readTxn" }): void {
    const { model } = this;
    const expected = runTxn(model, action.txn, "");
    const { revision } = model;
    const reading = this.machine.readTxn(packTxn(toTxnCommand(action.txn)).slice());
    assert(typeof reading !== "string");
    while (!reading.step(action.slice)) {
      if (action.interleavesWrites) {
        this.#apply(
          [
            { op: "put", key: "a", value: "passing" },
            { op: "deleteKey", key: "b" },
          ],
          1,
          [1],
          false,
        );
      }
      this.machine.maintain(UNLIMITED_RECORDS);
    }
    const result = reading.result();
    if (!(result instanceof Uint8Array)) {
      assert.deepEqual(result, { rejected: expected.rejection, revision: expected.max });
      return;
    }
    const reader = new ResultReader(result);
    assert(reader.next());
    const results = toModelResults(reader, toModelKv);
    const { rejection, succeeded } = reader;
    assert.deepEqual({ rejection, max: 0, succeeded, results }, expected, "the results of a read-only transaction");
    assert.equal(reader.revision, revision);
  }

  #scan(action: Action & { readonly do: "scan" }): void {
    const { revision } = this.model;
    const pin = this.machine.pin();
    assert(pin !== undefined);
    const actual: ModelKv[] = [];
    const ascending = action.order === "ascending";
    let { start, end } = action;
    for (;;) {
      const request = { ...fullRange(revision), interval: intervalOf(start, end), order: action.order };
      const reader = this.machine.range(request, { maxBytes: action.maxBytes, pinned: true });
      while (!reader.step(2));
      const result = reader.result();
      assert(!("rejected" in result), "a pinned revision can be read");
      const kvs = unpack(result.kvs, result.returned);
      actual.push(...kvs);
      if (!result.more) break;
      assert(kvs.length > 0, "a page makes progress");
      const last = kvs.at(-1)!.key;
      if (ascending) start = `${last}\0`;
      else end = last;
      this.#apply(action.commands, 1, [2], false);
      this.machine.maintain(UNLIMITED_RECORDS);
    }
    pin.release();
    const expected = this.model.within(action.start, action.end, revision);
    assert.deepEqual(actual, ascending ? expected : expected.toReversed(), "scan");
  }

  #watch(action: Action & { readonly do: "watch" }): void {
    const { start, end, back, prevKv, only, initial, ifCompacted } = action;
    const id = ++this.#watchIds;
    const fromRevision = back === undefined ? undefined : Math.max(1, this.model.revision - back);
    const request: WatchRequest = { id, interval: intervalOf(start, end), fromRevision, prevKv, only, initial, ifCompacted };
    const { revision } = getHub(this.machine).add(request);
    const received = initial ? this.model.revision : (fromRevision ?? this.model.revision + 1) - 1;
    assert.equal(revision, received, "the revision after which a watch begins");
    const rest = {
      isProgressPending: false,
      reset: undefined,
      part: undefined,
      creditBytes: 0,
      isInitialPending: initial,
      ended: false,
    };
    this.#watches.set(id, { request, start, end, received, ...rest });
  }

  #credit(id: number, bytes: number): void {
    getHub(this.machine).credit(id, bytes);
    const watch = this.#watches.get(id);
    if (watch !== undefined) watch.creditBytes += bytes;
  }

  #pump(records: number): void {
    const outputs = getHub(this.machine).pump(records);
    for (const output of outputs) this.#onOutput(output);
    // Detach the buffers, as transferring the outputs to another thread would.
    const buffers = new Set(outputs.map(({ bytes }) => bytes.buffer));
    for (const buffer of buffers) if (buffer.byteLength > 0) structuredClone(undefined, { transfer: [buffer] });
  }

  /** Returns the events of one revision that this watch must receive. */
  #eventsAt(watch: WatchState, revision: number): ModelEvent[] {
    const { start, end, request } = watch;
    return this.model.events[revision]!.filter(
      ({ kind, kv }) =>
        kv.key >= start &&
        (end === undefined || kv.key < end) &&
        (request.only === undefined || request.only === (kind === "put" ? "puts" : "deletes")),
    ).map((event) => (request.prevKv ? event : { ...event, prevKv: undefined }));
  }

  #assertNoEvents(watch: WatchState, through: number): void {
    for (let at = Math.max(2, watch.received + 1); at <= Math.min(through, this.model.revision); at++) {
      assert.deepEqual(this.#eventsAt(watch, at), [], "no event is skipped");
    }
  }

  #onOutput(output: WatchOutput): void {
    const watch = this.#watches.get(output.id);
    assert(watch !== undefined && !watch.ended, "only open watches receive outputs");
    const { revision } = output;
    if (output.kind === "events" || output.kind === "reset")
      assert(watch.creditBytes > 0, "a watch without credit receives no data");
    if (watch.isInitialPending) {
      assert(output.kind === "reset" && output.reason === "initial", "the watch starts with the current key-values");
      watch.isInitialPending = output.more;
    }
    if (output.kind !== "ended") watch.creditBytes -= output.bytes.length + WATCH_MESSAGE_OVERHEAD_BYTES;
    assert(revision <= this.machine.revision || output.kind === "ended", "only complete revisions are sent");
    switch (output.kind) {
      case "events":
        assert(revision > watch.received, "no revision is repeated");
        this.#assertNoEvents(watch, revision - 1);
        assert(output.count > 0);
        this.#onEvents(watch, output);
        break;
      case "progress":
        assert(watch.isProgressPending, "progress is sent only on request");
        assert(watch.part === undefined, "no progress is sent in the middle of a revision");
        assert(revision >= Math.min(watch.received, this.machine.revision));
        this.#assertNoEvents(watch, revision);
        watch.received = Math.max(watch.received, revision);
        watch.isProgressPending = false;
        break;
      case "ended":
        assert.equal(output.compactRevision, this.machine.compactRevision);
        assert(watch.received < this.model.compactRevision, "a watch is canceled only if its history was compacted");
        assert.equal(watch.request.ifCompacted, "throw");
        watch.ended = true;
        break;
      case "reset": {
        watch.part = undefined;
        assert(revision >= watch.received, "a reset does not go back to an earlier revision");
        if (output.reason === "compacted") assert.equal(watch.request.ifCompacted, "reset");
        else assert(watch.request.initial);
        const before = watch.reset?.revision === revision ? watch.reset.kvs : [];
        const kvs = [...before, ...unpack(output.bytes, output.count)];
        watch.reset = output.more ? { revision, kvs } : undefined;
        if (output.more) break;
        assert.deepEqual(kvs, this.model.within(watch.start, watch.end, revision), "the key-values of a reset");
        watch.received = revision;
        break;
      }
    }
  }

  /**
   * Checks the events of a revision or part of one. The revision must be sent whole if the limits
   * allow, with no missing or duplicate events.
   */
  #onEvents(watch: WatchState, output: WatchOutput): void {
    const { revision, count, bytes, more } = output;
    const { events: maxEvents, bytes: maxBytes, totalBytes } = getHub(this.machine).partLimits;
    if (watch.part !== undefined) assert.equal(revision, watch.part.revision, "a revision is completed before another begins");
    const events = [...(watch.part?.events ?? []), ...unpackEvents(output)];
    const expected = this.#eventsAt(watch, revision);
    assert(count <= maxEvents && (count === 1 || bytes.length < maxBytes + EVENT_BYTES_MAX), "a part is bounded");
    if (more) {
      assert(count === maxEvents || bytes.length >= maxBytes || totalBytes < maxBytes, "a part ends early only if it is full");
      assert(events.length < expected.length, "more events follow a part that announces more");
      assert.deepEqual(events, expected.slice(0, events.length), "the events of a part");
      watch.part = { revision, events };
      return;
    }
    assert.deepEqual(events, expected, "events");
    watch.part = undefined;
    watch.received = revision;
  }

  #readSnapshot(bytes: number): void {
    if (this.#pendingSnapshot === undefined) return;
    const slice = this.#pendingSnapshot.serializer.read(bytes);
    if (slice === undefined) {
      assert.equal(
        this.#pendingSnapshot.serializer.hash,
        this.#pendingSnapshot.hash,
        "writing while a snapshot is read does not change it",
      );
      this.#lastSnapshot = this.#pendingSnapshot;
      this.#pendingSnapshot = undefined;
      this.#restore(this.#lastSnapshot);
    } else {
      assert(slice.length <= bytes);
      this.#pendingSnapshot.slices.push(slice);
    }
  }

  #restore(snapshot: SnapshotCapture): KvMachine {
    const restorer = new SnapshotRestorer({ table: this.#options.createTable() });
    for (const slice of snapshot.slices) assert.equal(restorer.write(slice), undefined, "a complete snapshot is accepted");
    const machine = restorer.finish({ index: snapshot.index, term: 1 });
    assert(machine instanceof KvMachine);
    this.#mutate(machine);
    assert.equal(stateHash(machine), snapshot.hash, "a restored state is equal");
    for (const entry of this.#entries) {
      if (entry.index <= snapshot.index) continue;
      machine.begin(entry, false);
      while (!machine.step(7)) machine.maintain(3);
    }
    assert.equal(stateHash(machine), stateHash(this.machine), "replicas are equal");
    return machine;
  }

  /** Installs a state that is ahead of the state machine's own, as on a lagging member. */
  #install(commands: readonly ModelCommand[]): void {
    if (this.#lastSnapshot === undefined) return;
    const old = this.machine;
    const machine = this.#restore(this.#lastSnapshot);
    this.machine = machine;
    // The hub stays attached to the old state machine until rebaseHub().
    this.#applyWithoutResults(commands);
    rebaseHub(old, machine);
    this.#pendingSnapshot?.serializer.cancel();
    this.#pendingSnapshot = undefined;
    this.#checkAll(machine.revision);
  }

  #applyWithoutResults(commands: readonly ModelCommand[]): void {
    const entry = this.#propose(commands, 1);
    this.model.apply(entry.index, entry.clockMs, commands);
    this.machine.begin(entry, false);
    while (!this.machine.step(5));
  }

  /** Drains all watches. */
  #drain(): void {
    for (let i = 0; i < 10_000; i++) {
      for (const id of this.#watches.keys()) this.#credit(id, 1_000_000);
      this.#pump(5);
      if (!getHub(this.machine).hasPendingWork) break;
    }
    assert(!getHub(this.machine).hasPendingWork, "all watches catch up");
    while (!this.machine.maintain(2));
    this.#pump(UNLIMITED_RECORDS);
    for (const watch of this.#watches.values()) {
      if (watch.ended) continue;
      this.#assertNoEvents(watch, this.model.revision);
      if (watch.request.initial) assert(watch.received > 0);
      assert(!watch.isProgressPending, "requested progress is sent");
      assert(watch.part === undefined, "a partly sent revision is completed");
    }
    while (this.#pendingSnapshot !== undefined) this.#readSnapshot(50);
  }
}

function packCommand(command: ModelCommand, opened: readonly string[]): Uint8Array {
  const batch = new CommandBatch(64, undefined, FEATURE_LEVEL);
  if (command.op === "openSession") batch.openSession(command);
  else if (command.op === "closeSession") batch.closeSession(splitId(sessionId(opened, command.nth)));
  else append(batch, command);
  assert.equal(batch.count, 1);
  return batch.finish().subarray(BATCH_PREFIX_BYTES);
}

function splitId(id: string): { high: number; low: number } {
  return { high: leaseHigh(id), low: leaseLow(id) };
}

function append(batch: CommandBatch, command: PlainCommand): void {
  switch (command.op) {
    case "txn":
      appendTxn(batch, command.txn);
      break;
    case "compact":
      batch.compact(command.revision);
      break;
    case "limitHistory":
      batch.limitHistory(command);
      break;
    case "put":
      batch.put(bytesOf(command.key), bytesOf(command.value), command);
      break;
    case "increment":
      batch.increment(bytesOf(command.key), command.by, command);
      break;
    case "deleteKey":
      batch.deleteKey(bytesOf(command.key), command);
      break;
    case "deleteRange":
      batch.deleteRange(intervalOf(command.start, command.end), command);
      break;
    case "compareAndSwap": {
      const expected = command.expected === undefined ? undefined : bytesOf(command.expected);
      batch.compareAndSwap(bytesOf(command.key), expected, bytesOf(command.value), command);
      break;
    }
    case "grant":
      batch.grantLease(command.lease, command.ttlMs);
      break;
    case "renew":
      batch.renewLeases(command.leases);
      break;
    case "revoke":
      batch.revokeLease(command.lease);
  }
}

function fullRange(revision: number | undefined): RangeRequest {
  return {
    interval: intervalOf("", undefined),
    limit: 0,
    order: "ascending",
    sortBy: "key",
    keysOnly: false,
    countOnly: false,
    revision,
  };
}

export function toModelKv(kv: UnpackedKv): ModelKv {
  const { createRevision, modRevision, version, lease } = kv;
  return { key: textOf(kv.key), value: textOf(kv.value), createRevision, modRevision, version, lease };
}

function unpack(bytes: Uint8Array, count: number): ModelKv[] {
  const kvs: ModelKv[] = [];
  let at = 0;
  for (let i = 0; i < count; i++) {
    const kv = decodeKv(bytes, at);
    kvs.push(toModelKv(kv));
    at = kv.next;
  }
  assert.equal(at, bytes.length, "no trailing bytes follow the last key-value");
  return kvs;
}

function unpackEvents(output: WatchOutput): ModelEvent[] {
  const events: ModelEvent[] = [];
  let at = 0;
  for (let i = 0; i < output.count; i++) {
    const { kind, kv, created, cause, prevKv, next } = decodeWatchEvent(output.bytes, at);
    events.push({ kind, kv: toModelKv(kv), created, cause, prevKv: prevKv === undefined ? undefined : toModelKv(prevKv) });
    at = next;
  }
  assert.equal(at, output.bytes.length);
  return events;
}

function compareBy(sortBy: RangeRequest["sortBy"], left: ModelKv, right: ModelKv): number {
  const a = left[sortBy];
  const b = right[sortBy];
  return a < b ? -1 : a > b ? 1 : 0;
}

const key: fc.Arbitrary<string> = fc.constantFrom("a", "b", "c", "ab", "ac", "abc", "b\0", "c\0", "\xff", "ba");
const bound: fc.Arbitrary<string> = fc.constantFrom("", "a", "b", "c", "ab", "ab\0", "b\0", "\xff", "ba");
const end: fc.Arbitrary<string | undefined> = fc.option(bound, { nil: undefined });
const interval: fc.Arbitrary<{ start: string; end: string | undefined }> = fc.oneof(
  key.map((start) => ({ start, end: `${start}\0` })),
  fc.record({ start: bound, end }),
  fc.constant({ start: "", end: undefined }),
);
const value: fc.Arbitrary<string> = fc.oneof(fc.constantFrom("", "1", "2", "value"), fc.constant("x".repeat(90)));
const ttlMs: fc.Arbitrary<number> = fc.integer({ min: 1, max: 40 });
/** Client-chosen IDs, including ones that collide with those of the first commands in early entries. */
const lease: fc.Arbitrary<string> = fc.oneof(
  { weight: 3, arbitrary: fc.constantFrom("0000000000000007", "8000000000000000", "7fffffffffffffff") },
  { weight: 2, arbitrary: fc.integer({ min: 1, max: 12 }).map((index) => (index * 65_536).toString(16).padStart(16, "0")) },
);

/** A transaction that deletes the keys of put-created leases, then uses one of those leases. */
const leaseTakeover: fc.Arbitrary<ModelTxn> = fc.tuple(lease, value).map(([leaseId, written]) => ({
  compare: [],
  success: [
    { op: "delete", start: "", end: "c" },
    { op: "put", key: "c", value: written, lease: leaseId },
  ],
  failure: [],
}));

const plainCommand: fc.Arbitrary<PlainCommand> = fc.oneof(
  { weight: 5, arbitrary: fc.record({ op: fc.constant("put" as const), key, value, prevKv: fc.boolean() }) },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("put" as const), key, value, ttlMs }) },
  { weight: 4, arbitrary: fc.record({ op: fc.constant("put" as const), key, value, lease }) },
  { weight: 4, arbitrary: fc.record({ op: fc.constant("grant" as const), lease, ttlMs }) },
  {
    weight: 2,
    arbitrary: fc.record({ op: fc.constant("renew" as const), leases: fc.array(lease, { minLength: 1, maxLength: 8 }) }),
  },
  { weight: 1, arbitrary: fc.record({ op: fc.constant("revoke" as const), lease }) },
  { weight: 6, arbitrary: txn.map((generated) => ({ op: "txn" as const, txn: generated })) },
  { weight: 3, arbitrary: increment },
  { weight: 1, arbitrary: leaseTakeover.map((generated) => ({ op: "txn" as const, txn: generated })) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant("put" as const), key, value, ignoreLease: fc.constant(true) }) },
  { weight: 1, arbitrary: fc.record({ op: fc.constant("compact" as const), revision: fc.integer({ min: 0, max: 40 }) }) },
  {
    weight: 1,
    arbitrary: fc.record({
      op: fc.constant("limitHistory" as const),
      maxRevisions: fc.constantFrom(2, 10, 1_000),
      maxBytes: fc.constantFrom(500, 1_000_000),
    }),
  },
  { weight: 2, arbitrary: fc.record({ op: fc.constant("deleteKey" as const), key, prevKv: fc.boolean() }) },
  { weight: 1, arbitrary: fc.constant({ op: "deleteRange" as const, start: "", end: undefined }) },
  {
    weight: 1,
    arbitrary: fc.tuple(interval, fc.boolean()).map(([range, prevKv]) => ({ op: "deleteRange" as const, ...range, prevKv })),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      op: fc.constant("compareAndSwap" as const),
      key,
      expected: fc.option(value, { nil: undefined }),
      value,
    }),
  },
  {
    weight: 1,
    arbitrary: fc.record({ op: fc.constant("compareAndSwap" as const), key, expected: fc.constant(undefined), value, ttlMs }),
  },
);
const nthSession: fc.Arbitrary<number> = fc.nat(3);
const command: fc.Arbitrary<ModelCommand> = fc.oneof(
  { weight: 45, arbitrary: plainCommand },
  {
    weight: 3,
    arbitrary: fc.record({
      op: fc.constant("openSession" as const),
      window: fc.constantFrom(3, 6, 100),
      lifeMs: fc.constantFrom(1_000, 1_010),
    }),
  },
  { weight: 1, arbitrary: fc.record({ op: fc.constant("closeSession" as const), nth: nthSession }) },
);
const commands: fc.Arbitrary<ModelCommand[]> = fc.array(command, { maxLength: 6 });
const entrySession: fc.Arbitrary<EntrySession> = fc.record({
  nth: nthSession,
  sequence: fc.integer({ min: 1, max: 10 }),
  acked: fc.constantFrom(0, 0, 0, 0, 1, 2, 3, 5),
});
const order: fc.Arbitrary<"ascending" | "descending"> = fc.constantFrom("ascending", "descending");
const back: fc.Arbitrary<number | undefined> = fc.option(fc.integer({ min: -2, max: 20 }), { nil: undefined });
const nth: fc.Arbitrary<number> = fc.nat(10);

export const action: fc.Arbitrary<Action> = fc.oneof(
  {
    weight: 8,
    arbitrary: fc.record({
      do: fc.constant("apply" as const),
      commands,
      session: fc.option(entrySession, { nil: undefined, freq: 2 }),
      elapsedMs: fc.oneof(
        { weight: 15, arbitrary: fc.integer({ min: 0, max: 15 }) },
        { weight: 1, arbitrary: fc.constantFrom(990, 1_000) },
      ),
      slices: fc.array(fc.integer({ min: 1, max: 9 }), { minLength: 1, maxLength: 3 }),
      peek: fc.boolean(),
    }),
  },
  {
    weight: 4,
    arbitrary: fc
      .tuple(
        interval,
        fc.record({
          back,
          limit: fc.constantFrom(0, 0, 1, 2, 4),
          order,
          sortBy: fc.constantFrom("key", "key", "key", "version", "createRevision", "modRevision", "value"),
          keysOnly: fc.boolean(),
          countOnly: fc.constantFrom(false, false, false, true),
          filter: fc.option(fc.nat(15), { nil: undefined, freq: 1 }),
          slice: fc.integer({ min: 1, max: 10 }),
          interleavesWrites: fc.boolean(),
        }),
      )
      .map(([range, rest]) => ({ do: "range" as const, ...range, ...rest })),
  },
  {
    weight: 1,
    arbitrary: fc
      .tuple(interval, order, fc.integer({ min: 1, max: 200 }), commands)
      .map(([range, direction, maxBytes, interleaved]) => ({
        do: "scan" as const,
        ...range,
        order: direction,
        maxBytes,
        commands: interleaved,
      })),
  },
  {
    weight: 1,
    arbitrary: fc.record({
      do: fc.constant("readTxn" as const),
      txn: readOnlyTxn,
      slice: fc.integer({ min: 1, max: 5 }),
      interleavesWrites: fc.boolean(),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ do: fc.constant("maintain" as const), records: fc.constantFrom(1, 3, UNLIMITED_RECORDS) }),
  },
  {
    weight: 3,
    arbitrary: fc
      .tuple(
        interval,
        fc.record({
          back,
          prevKv: fc.boolean(),
          only: fc.constantFrom(undefined, undefined, "puts" as const, "deletes" as const),
          initial: fc.boolean(),
          ifCompacted: fc.constantFrom("throw" as const, "reset" as const),
        }),
      )
      .map(([range, rest]) => ({ do: "watch" as const, ...range, ...rest })),
  },
  { weight: 4, arbitrary: fc.record({ do: fc.constant("credit" as const), watch: nth, bytes: fc.constantFrom(1, 100, 1_000) }) },
  {
    weight: 1,
    arbitrary: fc.record({ do: fc.constantFrom("progress" as const, "progress" as const, "unwatch" as const), watch: nth }),
  },
  { weight: 5, arbitrary: fc.record({ do: fc.constant("pump" as const), records: fc.constantFrom(1, 2, 5, 6, 8, 50) }) },
  { weight: 1, arbitrary: fc.constant({ do: "snapshot" as const }) },
  { weight: 3, arbitrary: fc.record({ do: fc.constant("readSnapshot" as const), bytes: fc.constantFrom(1, 30, 200, 5_000) }) },
  { weight: 1, arbitrary: fc.record({ do: fc.constant("install" as const), commands }) },
);

export const history: fc.Arbitrary<{ maxRevisions: number; maxBytes: number }> = fc.record({
  maxRevisions: fc.constantFrom(1, 4, 12, 1_000),
  maxBytes: fc.constantFrom(200, 1_000, 1_000_000),
});

export const actions: fc.Arbitrary<Action[]> = fc.array(action, { minLength: 1, maxLength: 60, size: "max" });
