/** Tests watches against every message that a node may send, in any order and quantity. */
import { WatchHub } from "../../core/kv/watches/hub.ts";
import assert from "node:assert/strict";
import { test } from "node:test";
import { inspect } from "node:util";
import { CommandBatch } from "../../core/kv/commands/command.ts";
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import { KvMachine } from "../../core/kv/machine/machine.ts";
import { createTable } from "../../core/kv/table/packed-table.ts";
import { EngineError } from "../../errors.ts";
import type { Clock } from "../../host/time/clock.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { ClientContext } from "../calls/client-context.ts";
import { Calls } from "../calls/calls.ts";
import type { WatchBatch } from "../watch.ts";
import { resolveOptions } from "../../options/resolve-options.ts";
import { ProcessRef } from "../process-ref.ts";
import { LocalWatches } from "./watches.ts";
import { FeedEntry } from "./feed-entry.ts";

type Watched = FromNode & { readonly kind: "watchUpdate" };

interface Fixture {
  readonly watches: LocalWatches;
  readonly posted: ToNode[];
  /** Runs one event-loop iteration. `timers` also fires the timers. */
  readonly tick: () => Promise<void>;
  readonly timers: () => Promise<void>;
}

/** Creates watches for which the test acts as the node. */
function createFixture(watchCreditBytes = 256 << 10): Fixture {
  const posted: ToNode[] = [];
  let waiting: (() => void)[] = [];
  const clock: Clock = {
    ...createNodeClock(),
    setTimer: (_delayMs, run) => {
      waiting.push(run);
      return { cancel: () => {} };
    },
  };
  const { settings } = resolveOptions({ dataDir: "memory:" });
  const calls = new Calls({
    clock,
    maxPendingCalls: 10,
    maxRequestBytes: 1_000_000,
    post: (messages) => void posted.push(...messages),
  });
  const watches = new LocalWatches(
    new ClientContext({ calls, clock, processRef: new ProcessRef(), settings: { ...settings, watchCreditBytes } }),
    {
      revision: () => 1,
      warn: () => {},
    },
  );
  const tick = (): Promise<void> => new Promise((resolve) => setImmediate(resolve));
  const timers = (): Promise<void> => {
    const due = waiting;
    waiting = [];
    for (const run of due) run();
    return tick();
  };
  return { watches, posted, tick, timers };
}

/** Returns what a hub sends to an all-keys watch for a sequence of puts. */
function putMessages(keys: readonly string[]): Watched[] {
  const encoder = new TextEncoder();
  return hubMessages((batch) => {
    for (const key of keys) batch.put(encoder.encode(key), encoder.encode(`value of ${key}`));
  });
}

function hubMessages(
  build: (batch: CommandBatch) => void,
  options: { readonly only?: "deletes"; readonly prevKv?: boolean } = {},
): Watched[] {
  const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const interval = { start: new Uint8Array(0), end: undefined };
  const rest = { fromRevision: undefined, prevKv: false, only: undefined, initial: false, ifCompacted: "throw" } as const;
  const hub = new WatchHub(machine);
  hub.add({ id: 1, interval, ...rest, ...options });
  hub.credit(1, 1_000_000);
  const batch = new CommandBatch();
  build(batch);
  const { count } = batch;
  machine.begin(
    { index: 1, term: 1, clockMs: 0, featureLevel: 1, commands: batch.finish().subarray(BATCH_PREFIX_BYTES), count },
    false,
  );
  while (!machine.step(100));
  return hub.pump(1_000).map(({ id, kind, revision, bytes, count }) => ({
    kind: "watchUpdate",
    call: id,
    type: kind,
    revision,
    bytes,
    count,
    reason: undefined,
    compactRevision: 0,
    more: false,
  }));
}

const progress = (watch: number, revision: number): Watched => ({
  kind: "watchUpdate",
  call: watch,
  type: "progress",
  revision,
  bytes: new Uint8Array(0),
  count: 0,
  reason: undefined,
  compactRevision: 0,
  more: false,
});

const credits = (posted: readonly ToNode[]): (ToNode & { readonly kind: "watchCredit" })[] =>
  posted.filter((message) => message.kind === "watchCredit");

/**
 * @guarantee watches
 *
 * Watches never drop, duplicate or reorder events.
 *
 * A watch delivers every matching event from its start revision onward, exactly once and in order, including
 * across leader changes and snapshot installation. All events of a revision are delivered in one batch, up to
 * 8,192 events and 2 MiB. A larger revision is split into several batches, all but the last of which have `more`
 * set.
 *
 * - The `ready()` method returns the revision from which the watch delivers events. If the start revision does
 *   not exist yet, the watch waits for it.
 * - A slow consumer catches up from history and does not delay anyone else. Lagging watches share their history
 *   reads, at no more than four positions.
 * - A progress batch guarantees that there are no undelivered events up to its revision.
 * - Otherwise, a watch ends only when you close it or its engine closes.
 *
 * Exceptions:
 *
 * - A watch does not outlive its engine. After a process restart, resume it with `fromRevision`; `history`
 *   determines how far back you can resume.
 * - If the member has **failed**, its watches end with CLOSED.
 * - A watch on a partitioned member stalls for as long as the partition lasts.
 */
test("the node sends an event once for 1,000 identical watches, which receive it in order and in small groups", async () => {
  const { watches, posted, timers } = createFixture();
  const seen = Array.from({ length: 1_000 }, (): number[] => []);
  for (const revisions of seen) {
    const watch = watches.watch({ all: true });
    void (async () => {
      for await (const batch of watch) revisions.push(batch.revision);
    })();
  }
  const [first, second] = putMessages(["a", "b"]) as [Watched, Watched];
  watches.onMessage(first);
  for (let i = 0; i < 10; i++) await Promise.resolve();
  const reached = seen.filter((revisions) => revisions.length > 0).length;
  assert.ok(reached > 0 && reached < 500, `${reached} at once`);
  watches.onMessage(second);
  for (let i = 0; i < 20; i++) await timers();
  assert.ok(seen.every((revisions) => revisions.join() === "2,3"));
  assert.equal(posted.filter(({ kind }) => kind === "watch").length, 1);
});

test("watches that share an event each get their own objects", async () => {
  const { watches } = createFixture();
  const readers = [watches.watch("a"), watches.watch("a")].map((watch) => watch[Symbol.asyncIterator]());
  const [put] = putMessages(["a"]) as [Watched];
  watches.onMessage(put);
  const batches = await Promise.all(readers.map((reader) => reader.next()));
  const values = batches.map(({ value }) => {
    const batch = value as WatchBatch;
    assert.ok(batch.kind === "events");
    const [event] = batch.events;
    assert.ok(event?.kind === "put" && event.kv.key === "a" && event.created);
    return event.kv.value;
  });
  values[0]!.fill(0);
  assert.equal(new TextDecoder().decode(values[1]), "value of a");
});

test("a delete event shows its key, cause and previous value as JSON and in the console", async () => {
  const { watches } = createFixture();
  const reader = watches.watch("a")[Symbol.asyncIterator]();
  const [deletion] = hubMessages(
    (batch) => {
      batch.put(new TextEncoder().encode("a"), new TextEncoder().encode("v"));
      batch.deleteKey(new TextEncoder().encode("a"));
    },
    { only: "deletes", prevKv: true },
  ) as [Watched];
  watches.onMessage({ ...deletion, call: 1 });
  const { value } = await reader.next();
  const batch = value as WatchBatch;
  assert.ok(batch.kind === "events");
  const kv = { key: "a", value: "v", createRevision: 2, modRevision: 2, version: 1 };
  assert.deepEqual(JSON.parse(JSON.stringify(batch)), {
    kind: "events",
    revision: 3,
    events: [{ kind: "delete", key: "a", cause: "request", prevKv: kv }],
  });
  assert.match(inspect(batch.events[0]), /key: 'a'.*cause: 'request'/s);
});

test("credit for consumed events is returned after a short delay, or immediately once it reaches half the total", async () => {
  const puts = putMessages(Array.from({ length: 12 }, () => "a"));
  const costBytes = puts[0]!.bytes.length + 64;
  const { watches, posted, tick, timers } = createFixture(1_024);
  const readers = [watches.watch("a"), watches.watch("b"), watches.watch("c")].map((watch) => watch[Symbol.asyncIterator]());
  for (const put of puts) for (const call of [1, 2, 3]) watches.onMessage({ ...put, call });
  for (const reader of readers) await reader.next();
  await tick();
  assert.deepEqual(credits(posted), []);
  await timers();
  assert.deepEqual(credits(posted), [{ kind: "watchCredit", watches: [1, 2, 3], bytes: readers.map(() => costBytes) }]);
  let read = 0;
  while (credits(posted).length === 1) {
    await readers[1]!.next();
    read += costBytes;
    await tick();
  }
  assert.ok(read >= 512 && read < 512 + costBytes);
  assert.deepEqual(credits(posted)[1], { kind: "watchCredit", watches: [2], bytes: [read] });
  await timers();
  assert.equal(credits(posted).length, 2, "no credit is returned twice");
});

test("only the latest unread progress notification is kept", async () => {
  const { watches, posted, timers } = createFixture();
  const watch = watches.watch("a");
  for (let revision = 5; revision <= 100; revision++) watches.onMessage(progress(1, revision));
  const reader = watch[Symbol.asyncIterator]();
  assert.deepEqual(await reader.next(), { done: false, value: { kind: "progress", revision: 100 } });
  await timers();
  const credited = credits(posted).reduce(
    (sum, { bytes }) => sum + Array.from(bytes).reduce((left, right) => left + right, 0),
    0,
  );
  assert.equal(credited, 96 * 64);
});

test("if a reset restarts before it finishes, the reader receives only the second one, in full", async () => {
  const { watches } = createFixture();
  const reader = watches.watch({ all: true }, { initial: true })[Symbol.asyncIterator]();
  const machine = new KvMachine({ table: createTable({ hashSeed: { low: 1, high: 2 } }) });
  const batch = new CommandBatch();
  for (const key of ["a", "b", "c"]) batch.put(new TextEncoder().encode(key), new Uint8Array(10));
  machine.begin(
    { index: 1, term: 1, clockMs: 0, featureLevel: 1, commands: batch.finish().subarray(BATCH_PREFIX_BYTES), count: 3 },
    false,
  );
  while (!machine.step(100));
  const part = (start: string, end: string | undefined, revision: number, more: boolean): Watched => {
    const bytes = (text: string): Uint8Array => new TextEncoder().encode(text);
    const interval = { start: bytes(start), end: end === undefined ? undefined : bytes(end) };
    const all = { limit: 0, order: "ascending", sortBy: "key", keysOnly: false, countOnly: false, revision: undefined } as const;
    const reading = machine.range({ interval, ...all });
    while (!reading.step(10));
    const result = reading.result();
    assert.ok(!("rejected" in result));
    return { ...progress(1, revision), type: "reset", bytes: result.kvs, count: result.returned, reason: "initial", more };
  };
  watches.onMessage(part("a", "c", 7, true));
  watches.onMessage(part("a", "b", 9, true));
  watches.onMessage(part("b", undefined, 9, false));
  const { value } = await reader.next();
  const reset = value as WatchBatch;
  assert.ok(reset.kind === "reset" && reset.revision === 9 && reset.reason === "initial");
  assert.deepEqual(
    reset.kvs.map(({ key }) => key),
    ["a", "b", "c"],
  );
});

test("events that arrived before the engine closed can still be read, followed by CLOSED", async () => {
  const { watches } = createFixture();
  const all = Array.from({ length: 600 }, () => watches.watch("a"));
  const [put] = putMessages(["a"]) as [Watched];
  watches.onMessage(put);
  watches.close(new EngineError("CLOSED", "engine is closed", {}));
  const last = all.at(-1)![Symbol.asyncIterator]();
  assert.equal((await last.next()).done, false);
  await assert.rejects(last.next(), { code: "CLOSED" });
  await assert.rejects(last.next(), { code: "CLOSED" });
});

test("pending next() calls resolve in order, and all of them settle when the watch ends", async () => {
  const { watches, tick } = createFixture();
  const reader = watches.watch("a")[Symbol.asyncIterator]();
  const waiting = [reader.next(), reader.next(), reader.next(), reader.next()];
  for (const put of putMessages(["a", "a"])) watches.onMessage({ ...put, call: 1 });
  watches.onMessage({ ...progress(1, 9), type: "ended", compactRevision: 12 });
  await tick();
  // The watch has re-registered with the node from its own position.
  watches.onMessage({ ...progress(2, 9), type: "ended", compactRevision: 12 });
  const settled = await Promise.allSettled(waiting);
  assert.deepEqual(
    settled.map((result) =>
      result.status === "fulfilled" ? (result.value.value as WatchBatch).revision : (result.reason as EngineError).code,
    ),
    [2, 3, "COMPACTED", "COMPACTED"],
  );
});

test("a redelivered entry can be stripped of the events that were already consumed", () => {
  const messages = putMessages(["a", "b", "c"]);
  const entry = new FeedEntry({ ...messages[0]!, bytes: Buffer.concat(messages.map(({ bytes }) => bytes)), count: 3 });
  const rest = entry.skipEvents(2)!.message;
  assert.deepEqual([rest.count, [...rest.bytes]], [1, [...messages[2]!.bytes]]);
  assert.equal(entry.skipEvents(3), undefined);
});
