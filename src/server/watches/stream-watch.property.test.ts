/**
 * Tests client watches against a real engine. However and whenever clients consume responses, each
 * watch must receive every matching event exactly once, in order and in whole revisions.
 */
import assert from "node:assert/strict";
import { setImmediate as turn } from "node:timers/promises";
import { test } from "node:test";
import * as fc from "fast-check";
import { Engine, type EngineOptions } from "../../index.ts";
import { internalsOf } from "../../engine/engine-internals.ts";
import type { LocalWatches } from "../../client/watches/watches.ts";
import { WATCH_WHOLE_REVISION_BYTES_MAX } from "../../client/limits.ts";
import type { LongMessage } from "../../rpc/index.ts";
import { encodeProto, decodeProto } from "../../wire/codec/message-codec.ts";
import { Backend } from "../grpc/backend.ts";
import { NO_ID, type ProtoMessage, type MessageInit } from "../../wire/schema/messages.ts";
import { ServiceContext } from "../grpc/service-context.ts";
import { WatchStream, type WatchCall } from "./watch-stream.ts";
import { ANONYMOUS } from "../../core/kv/auth/caller.ts";
import { LargeRevision } from "../grpc/large-revision.ts";
import { propertyRuns } from "../../../test/support/depth.ts";

const bytes = (text: string): Uint8Array => new Uint8Array(Buffer.from(text));

interface SentEvent {
  readonly key: string;
  readonly value: string;
  readonly revision: number;
}

interface ClientOptions {
  readonly credits?: number;
  readonly fromRevision?: number;
  readonly prevKv?: boolean;
  readonly acceptsFragments?: boolean;
}

/** A client with one watch that consumes responses only when the test allows it. */
class Client {
  readonly key: string;
  readonly sent: SentEvent[] = [];
  readonly progress: number[] = [];
  readonly batches: number[] = [];
  /** Revisions that were too large to hold in memory. */
  readonly streamedRevisions: number[] = [];
  createdRevision: number | undefined;
  closeReason: unknown;
  credits: number;
  readonly acceptsFragments: boolean;
  #request: (request: MessageInit<"etcdserverpb.WatchRequest">) => void = () => {};
  #cancel: () => void = () => {};
  #drained: (() => void) | undefined;

  constructor(context: ServiceContext, key: string, options: ClientOptions = {}) {
    this.key = key;
    this.credits = options.credits ?? Number.POSITIVE_INFINITY;
    this.acceptsFragments = options.acceptsFragments ?? false;
    const call = {
      header: () => undefined,
      peer: { address: "local", certificate: undefined },
      sendHeaders: () => {},
      onCancel: (cancel: () => void) => (this.#cancel = cancel),
      listen: ({ onMessage }: Parameters<WatchCall["listen"]>[0]) => {
        this.#request = (request) =>
          onMessage(decodeProto("etcdserverpb.WatchRequest", encodeProto("etcdserverpb.WatchRequest", request)));
      },
      send: (response: MessageInit<"etcdserverpb.WatchResponse">) => {
        this.onResponse(decodeProto("etcdserverpb.WatchResponse", encodeProto("etcdserverpb.WatchResponse", response)));
        return this.credits > 0;
      },
      sendParts: (...parts: Uint8Array[]) => {
        this.onEvents(Buffer.concat(parts));
        return this.credits > 0;
      },
      sendLong: (message: LongMessage) => this.onLong(message),
      drained: () => new Promise<void>((resolve) => (this.#drained = resolve)),
      fail: (error: unknown) => (this.closeReason = error),
    };
    new WatchStream(context, call as unknown as WatchCall, ANONYMOUS).start();
    const range = {
      key: bytes(key),
      range_end: bytes(`${key}~`),
      prev_kv: options.prevKv ?? false,
      fragment: this.acceptsFragments,
    };
    this.#request({ create_request: { ...range, start_revision: options.fromRevision ?? 0, watch_id: NO_ID } });
  }

  /** Allows `count` more responses. */
  addCredits(count: number): void {
    this.credits += count;
    this.#drained?.();
  }

  requestProgress(): void {
    this.#request({ progress_request: {} });
  }

  addWatch(key: string): void {
    this.createdRevision = undefined;
    this.#request({ create_request: { key: bytes(key), watch_id: NO_ID } });
  }

  requestEmptyWatch(): void {
    this.#request({ create_request: { key: bytes("b"), range_end: bytes("a") } });
  }

  close(): void {
    this.#cancel();
  }

  onResponse({ header, created, canceled, compact_revision }: ProtoMessage<"etcdserverpb.WatchResponse">): void {
    const { revision } = header!;
    if (created) {
      assert.equal(this.createdRevision, undefined);
      this.createdRevision = revision;
    } else if (canceled) {
      this.closeReason = compact_revision;
    } else {
      assert.ok(this.credits > 0);
      assert.ok(revision >= (this.sent.at(-1)?.revision ?? 0));
      this.progress.push(revision);
    }
  }

  onEvents(response: Uint8Array): void {
    assert.ok(this.credits > 0 && this.createdRevision !== undefined && this.closeReason === undefined);
    this.credits--;
    const { header, events, fragment } = decodeProto("etcdserverpb.WatchResponse", response);
    assert.ok(!fragment || this.acceptsFragments);
    this.batches.push(events.length);
    for (const { kv } of events)
      this.sent.push({
        key: Buffer.from(kv!.key).toString(),
        value: Buffer.from(kv!.value).toString(),
        revision: kv!.mod_revision,
      });
    assert.ok(this.sent.at(-1)!.revision <= header!.revision);
  }

  async onLong(message: LongMessage): Promise<void> {
    const parts: Uint8Array[] = [];
    for await (const part of message.chunks) parts.push(Uint8Array.from(part));
    const response = Buffer.concat(parts);
    assert.equal(response.length, message.bytes);
    this.onEvents(response);
    this.streamedRevisions.push(this.sent.at(-1)!.revision);
  }
}

async function until(condition: () => boolean): Promise<void> {
  while (!condition()) await turn();
}

interface Services {
  readonly engine: Engine;
  readonly context: ServiceContext;
  readonly watches: LocalWatches;
}

/** Calls `run` with an engine and its services. `maxBytes` limits the combined size of all feed logs. */
async function withServices<T>(
  maxBytes: number | undefined,
  run: (served: Services) => Promise<T>,
  thread: "inline" | "worker" = "inline",
  history: EngineOptions["history"] = {},
): Promise<T> {
  const engine = await Engine.open({ dataDir: "memory:", thread, history });
  try {
    const context = new ServiceContext(new Backend(engine), () => [], 600_000);
    const { watches } = internalsOf(engine)!;
    watches.maxBytes = maxBytes ?? watches.maxBytes;
    return await run({ engine, context, watches });
  } finally {
    await engine.close();
  }
}

const WRITES = 2_000;
const KEYS = ["a", "b"];
type Step =
  | { readonly kind: "put"; readonly key: number; readonly count: number; readonly bytes: number }
  | { readonly kind: "txn" }
  | { readonly kind: "open"; readonly key: number; readonly credits: number; readonly revisionsBack: number }
  | { readonly kind: "take"; readonly client: number; readonly count: number }
  | { readonly kind: "progress"; readonly client: number }
  | { readonly kind: "close"; readonly client: number }
  | { readonly kind: "turn" };

const steps: fc.Arbitrary<Step> = fc.oneof(
  {
    weight: 4,
    arbitrary: fc.record({
      kind: fc.constant("put" as const),
      key: fc.nat({ max: 1 }),
      count: fc.integer({ min: 1, max: 8 }),
      bytes: fc.constantFrom(1, 300, 9_000, 40_000),
    }),
  },
  { weight: 1, arbitrary: fc.constant({ kind: "txn" as const }) },
  {
    weight: 2,
    arbitrary: fc.record({
      kind: fc.constant("open" as const),
      key: fc.nat({ max: 1 }),
      credits: fc.constantFrom(0, 1, 1_000),
      revisionsBack: fc.constantFrom(-1, 0, 3, 1_000),
    }),
  },
  {
    weight: 3,
    arbitrary: fc.record({ kind: fc.constant("take" as const), client: fc.nat(), count: fc.integer({ min: 1, max: 5 }) }),
  },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("progress" as const), client: fc.nat() }) },
  { weight: 1, arbitrary: fc.record({ kind: fc.constant("close" as const), client: fc.nat() }) },
  { weight: 4, arbitrary: fc.constant({ kind: "turn" as const }) },
);

/** @guarantee etcd-clients */
void test("each watch receives every event after its start revision once and in order, however slow its client is", async () => {
  await fc.assert(
    fc.property(fc.array(steps, { maxLength: 60 }), fc.constantFrom(1, 20_000, 200_000), async (plan, maxBytes) => {
      await withServices(maxBytes, async ({ engine, context, watches }) => {
        const written: SentEvent[] = [];
        const clients: Client[] = [];
        const startRevisions = new Map<Client, number>();
        const progressRequestedAt = new Map<Client, number>();
        let newest = (await engine.put("x", "0")).revision;
        const putAll = async (key: string, count: number, length: number): Promise<void> => {
          const values = Array.from({ length: count }, (_, i) => `${written.length + i}${"v".repeat(length)}`);
          const revisions = await Promise.all(values.map(async (value) => (await engine.put(key, value)).revision));
          for (const [i, value] of values.entries()) written.push({ key, value, revision: revisions[i]! });
          newest = Math.max(newest, ...revisions);
        };
        for (const step of plan) {
          const client = clients[("client" in step ? step.client : 0) % Math.max(1, clients.length)];
          if (step.kind === "put") await putAll(KEYS[step.key]!, step.count, step.bytes);
          else if (step.kind === "txn") {
            const { revision } = await engine.txn({ success: KEYS.map((key) => ({ put: key, value: "t" })) });
            for (const key of KEYS) written.push({ key, value: "t", revision });
            newest = revision;
          } else if (step.kind === "open") {
            const fromRevision = step.revisionsBack < 0 ? undefined : Math.max(1, newest + 1 - step.revisionsBack);
            const opened = new Client(context, KEYS[step.key]!, {
              credits: step.credits,
              ...(fromRevision === undefined ? {} : { fromRevision }),
            });
            clients.push(opened);
            if (fromRevision !== undefined) startRevisions.set(opened, fromRevision);
          } else if (step.kind === "turn") await turn();
          else if (client === undefined) continue;
          else if (step.kind === "take") client.addCredits(step.count);
          else if (step.kind === "close") {
            client.close();
            clients.splice(clients.indexOf(client), 1);
          } else {
            // A stream handles requests in order, and responds to none before its watch's start
            // revision.
            if (!progressRequestedAt.has(client) && (startRevisions.get(client) ?? 0) <= newest)
              progressRequestedAt.set(client, newest);
            client.requestProgress();
          }
        }
        for (const client of clients) client.addCredits(1_000_000);
        written.sort((a, b) => a.revision - b.revision);
        for (const client of clients) {
          await until(() => client.createdRevision !== undefined);
          const from = startRevisions.get(client) ?? client.createdRevision! + 1;
          const expected = written.filter(({ key, revision }) => key === client.key && revision >= from);
          await until(() => client.sent.length >= expected.length);
          const since = progressRequestedAt.get(client);
          if (since !== undefined) await until(() => (client.progress.at(-1) ?? 0) >= since);
          assert.deepEqual(client.sent, expected);
          assert.equal(client.closeReason, undefined);
        }
        for (const client of clients) client.close();
        assert.equal(watches.bytes, 0);
      });
    }),
    {
      ...propertyRuns(30),
      examples: [
        [
          [{ kind: "open", key: 1, credits: 0, revisionsBack: 0 }, { kind: "txn" }, { kind: "put", key: 0, count: 1, bytes: 1 }],
          1,
        ],
      ],
    },
  );
});

void test("queued revisions are batched, and no multi-revision response exceeds a frame", async () => {
  await withServices(undefined, async ({ engine, context }) => {
    const [slow, fast] = [new Client(context, "a", { credits: 1 }), new Client(context, "a")];
    await until(() => slow.createdRevision !== undefined && fast.createdRevision !== undefined);
    for (let i = 0; i < 200; i++) {
      await engine.put("a", `${i}${"v".repeat(300)}`);
    }
    await until(() => fast.sent.length === 200 && slow.sent.length > 0);
    slow.addCredits(1_000);
    await until(() => slow.sent.length === 200);
    assert.deepEqual(slow.sent, fast.sent);
    assert.ok(slow.batches.length < 10 && Math.max(...slow.batches) < 54, slow.batches.join());
  });
});

/** @guarantee etcd-clients */
void test("unconsumed events are dropped at the limit, and the watch resumes from history", async () => {
  await withServices(100_000, async ({ engine, context, watches }) => {
    const [stuck, other] = [new Client(context, "a", { credits: 0 }), new Client(context, "a")];
    await until(() => stuck.createdRevision !== undefined && other.createdRevision !== undefined);
    let peakBytes = 0;
    for (let i = 0; i < 100; i++) {
      await engine.put("a", `${i}${"v".repeat(10_000)}`);
      peakBytes = Math.max(peakBytes, watches.bytes);
    }
    await until(() => other.sent.length === 100);
    assert.ok(peakBytes <= 100_000, String(peakBytes));
    assert.equal(stuck.sent.length, 0);
    stuck.addCredits(1_000);
    await until(() => stuck.sent.length === 100);
    assert.deepEqual(stuck.sent, other.sent);
    // Once caught up, the client shares the other's feed, so the node has a single watch.
    await engine.put("a", "last");
    await until(() => stuck.sent.length === 101 && other.sent.length === 101);
    assert.match(await context.backend.client.metrics(), /^etcd_debugging_mvcc_watcher_total 1$/m);
  });
});

/** Deletes many keys in one revision, which the node sends in parts. */
async function deleteMany(engine: Engine): Promise<number> {
  const keys = Array.from({ length: 20_000 }, (_, i) => `a${String(i).padStart(5, "0")}`);
  await Promise.all(keys.map((key) => engine.put(key, "")));
  await engine.delete({ prefix: "a" });
  return keys.length;
}

void test("a revision that the node sends in parts reaches clients whole, from a feed or from history", async () => {
  await withServices(undefined, async ({ engine, context, watches }) => {
    const { revision } = await engine.put("x", "");
    const [live, past] = [new Client(context, "a"), new Client(context, "a", { fromRevision: revision + 20_001 })];
    const events = await deleteMany(engine);
    await until(() => live.sent.length === 2 * events && past.sent.length === events);
    assert.equal(live.batches.at(-1), events);
    assert.deepEqual(past.batches, [events]);
    for (const client of [live, past]) client.close();
    assert.equal(watches.bytes, 0);
  });
});

/** Puts `keys` keys with 20,000-byte values, a few at a time. */
async function putLarge(engine: Engine, keys: number): Promise<void> {
  for (let i = 0; i < keys; i += 100) {
    const batch = Array.from({ length: Math.min(100, keys - i) }, (_, j) => `a${String(i + j).padStart(5, "0")}`);
    await Promise.all(batch.map((key) => engine.put(key, "v".repeat(20_000))));
  }
}

/** @guarantee watches */
void test("a revision too large for memory reaches each client whole, even if compacted while being read", async () => {
  await withServices(
    undefined,
    async ({ engine, context, watches }) => {
      const keys = Math.ceil((3.5 * WATCH_WHOLE_REVISION_BYTES_MAX) / 20_000);
      await putLarge(engine, keys);
      const { revision } = await engine.put("x", "");
      const live = Array.from({ length: 3 }, () => new Client(context, "a", { prevKv: true }));
      const past = new Client(context, "a", { prevKv: true, fromRevision: revision + 1 });
      const fragmented = new Client(context, "a", { prevKv: true, acceptsFragments: true });
      const all = [...live, past, fragmented];
      await until(() => all.every(({ createdRevision }) => createdRevision !== undefined));
      await engine.delete({ prefix: "a" });
      // That revision exceeds the history limit, so these writes compact it.
      for (let i = 0; i < 4; i++) {
        await engine.put("a", `${i}${"v".repeat(200_000)}`);
      }
      await until(() => all.every(({ sent, closeReason }) => sent.length === keys + 4 || closeReason !== undefined));
      for (const { sent, closeReason, streamedRevisions } of all) {
        assert.equal(closeReason, undefined);
        assert.deepEqual(sent, fragmented.sent);
        assert.deepEqual(streamedRevisions, sent === fragmented.sent ? [] : [revision + 1]);
      }
      assert.ok(fragmented.sent.slice(0, keys).every((event) => event.revision === revision + 1));
      for (const client of all) client.close();
      assert.equal(watches.bytes, 0);
      assert.match(await context.backend.client.metrics(), /^etcd_debugging_mvcc_watcher_total 0$/m);
    },
    "worker",
    { maxBytes: 1 << 20 },
  );
});

void test("up to 1,000 historical revisions are sent in one response", async () => {
  await withServices(undefined, async ({ engine, context }) => {
    const { revision } = await engine.put("x", "");
    for (let i = 0; i < 1_200; i++) {
      await engine.put("a", String(i));
    }
    await engine.put("x", "");
    const all = new Client(context, "a", { fromRevision: revision + 1 });
    const recent = new Client(context, "a", { fromRevision: revision + 1_001 });
    await until(() => all.sent.length === 1_200 && recent.sent.length === 200);
    assert.deepEqual(all.batches, [1_000, 200]);
    assert.deepEqual(recent.batches, [200]);
    await engine.put("a", "live");
    await until(() => all.sent.length === 1_201 && recent.sent.length === 201);
    assert.deepEqual(all.sent.at(-1), recent.sent.at(-1));
  });
});

void test("a watch that joins a feed during writes receives exactly the events after its registration", async () => {
  await withServices(
    undefined,
    async ({ engine, context }) => {
      await engine.waitReady();
      const first = new Client(context, "a");
      await until(() => first.createdRevision !== undefined);
      const joined: Client[] = [];
      let written = 0;
      const writer = async (): Promise<void> => {
        while (written < WRITES) await engine.put("a", String(written++));
      };
      const writers = Promise.all(Array.from({ length: 8 }, writer));
      while (written < WRITES) {
        if (written >= 40 * joined.length) joined.push(new Client(context, "a"));
        await turn();
      }
      await writers;
      await until(() => first.sent.length === written);
      for (const { createdRevision, sent } of joined) {
        const expected = first.sent.filter(({ revision }) => revision > createdRevision!);
        await until(() => sent.length >= expected.length);
        assert.deepEqual(sent, expected);
      }
    },
    "worker",
  );
});

/** @guarantee bounded-memory */
void test("a watch is canceled if its response cannot be allocated, without affecting other watches", async () => {
  class FailingClient extends Client {
    override onEvents(): void {
      throw new RangeError("Array buffer allocation failed");
    }
  }
  await withServices(undefined, async ({ engine, context }) => {
    const { revision } = await engine.put("a", "0");
    const failing = [new FailingClient(context, "a"), new FailingClient(context, "a", { fromRevision: revision })];
    const other = new Client(context, "a");
    await until(() => other.createdRevision !== undefined && failing[0]!.createdRevision !== undefined);
    await engine.put("a", "1");
    await until(() => other.sent.length === 1 && failing.every(({ closeReason }) => closeReason !== undefined));
    for (const { closeReason } of failing) assert.match(String(closeReason), /allocation failed/);
    await engine.put("a", "2");
    await until(() => other.sent.length === 2);
  });
});

void test("a watch gets its large revision even if the one ahead of it cannot use the free slot", async () => {
  await withServices(undefined, async ({ engine, context }) => {
    const keys = Math.ceil((2 * WATCH_WHOLE_REVISION_BYTES_MAX) / 20_000);
    await putLarge(engine, keys);
    const { revision } = await engine.delete({ prefix: "a" });
    // Other watches take every slot, and the next in line has a stalled client.
    while (context.largeRevisions.tryAcquire({ wake: () => {} }));
    const client = new Client(context, "a", { prevKv: true, fromRevision: revision });
    for (let i = 0; i < 200; i++) await engine.count({ prefix: "x" });
    assert.equal(client.sent.length, 0);
    context.largeRevisions.release();
    await until(() => client.sent.length === keys);
    client.close();
  });
});

void test("a response that becomes due while a large revision is being sent follows it", async () => {
  await withServices(undefined, async ({ engine, context }) => {
    const keys = Math.ceil((2 * WATCH_WHOLE_REVISION_BYTES_MAX) / 20_000);
    await putLarge(engine, keys);
    const { revision } = await engine.delete({ prefix: "a" });
    let eventsBeforeRejection: number | undefined;
    class InterruptingClient extends Client {
      override onLong(message: LongMessage): Promise<void> {
        this.requestEmptyWatch();
        return super.onLong(message);
      }

      override onResponse(response: ProtoMessage<"etcdserverpb.WatchResponse">): void {
        if (response.canceled) eventsBeforeRejection = this.sent.length;
        else super.onResponse(response);
      }
    }
    const client = new InterruptingClient(context, "a", { prevKv: true, fromRevision: revision });
    await until(() => eventsBeforeRejection !== undefined);
    assert.equal(eventsBeforeRejection, keys);
    client.close();
  });
});

void test("a backend watch reports progress, and a large revision that was compacted fails", async () => {
  await withServices(undefined, async ({ engine, context: { backend } }) => {
    for (const value of ["1", "2"]) await engine.put("a", value);
    const { revision } = await engine.put("a", "3");
    await engine.maintenance.compact(revision);
    const selection = { interval: { start: bytes("a"), end: undefined }, prevKv: false, only: undefined, progressMs: 100 };
    const compacted = new LargeRevision(backend, { ...selection, fromRevision: revision - 2 });
    await assert.rejects(compacted[Symbol.asyncIterator]().next(), /compacted while it was being sent/);
    const progress = new Promise((onProgress, reject) => {
      backend.watch(
        { ...selection, fromRevision: undefined },
        { onProgress, onEvents: reject, onCompacted: reject, onEnd: reject },
      );
    });
    assert.equal(await progress, revision);
  });
});

test("progress of a slow stream with several watches covers exactly the events before it", () =>
  withServices(undefined, async ({ engine, context }) => {
    const client = new Client(context, "a");
    for (const key of ["b", "c", undefined]) {
      await until(() => client.createdRevision !== undefined);
      if (key !== undefined) client.addWatch(key);
    }
    const start = client.createdRevision!;
    const gaps: number[] = [];
    client.onResponse = ({ header }) => void gaps.push(header!.revision - start - client.sent.length);
    client.credits = 1;
    const step = fc.tuple(fc.array(fc.constantFrom("a", "b", "c"), { minLength: 4, maxLength: 4 }), fc.nat(2));
    for (const [keys, credits] of await fc.sample(step, { seed: 1, numRuns: 150 })) {
      client.requestProgress();
      await Promise.all(keys.map((key) => engine.put(key, "")));
      if (credits > 0) client.addCredits(credits);
    }
    client.addCredits(Number.POSITIVE_INFINITY);
    await until(() => client.sent.length === 600);
    assert.deepEqual(new Set(gaps), new Set([0]));
  }));
