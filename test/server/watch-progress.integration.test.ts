/** Tests periodic watch progress notifications. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { bytes, startServed } from "../../src/server/test/wire.ts";

/** The ID -1, which addresses every watch on the stream. */
const NO_WATCH = "ffffffffffffffff";

void test("an idle watch with progress_notify gets progress after the interval, and other watches do not", async (context) => {
  const { client, engine } = await startServed(context, { watchProgressNotifyMs: 20 });
  const call = client.stream("etcdserverpb.Watch", "Watch");
  call.send({ create_request: { key: bytes("a"), watch_id: "1", progress_notify: true } });
  call.send({ create_request: { key: bytes("b"), watch_id: "2" } });
  const responses = call[Symbol.asyncIterator]();
  const next = async (): Promise<{ readonly watch_id: number; readonly revision: number; readonly events: number }> => {
    const { watch_id, header, events } = (await responses.next()).value!;
    return { watch_id: Number(watch_id), revision: Number(header!.revision), events: events.length };
  };
  assert.deepEqual([(await next()).watch_id, (await next()).watch_id], [1, 2]);
  for (let i = 0; i < 3; i++) assert.deepEqual(await next(), { watch_id: 1, revision: 1, events: 0 });
  const { revision } = await engine.put("elsewhere", "1");
  for (;;) {
    const progress = await next();
    assert.deepEqual([progress.watch_id, progress.events], [1, 0]);
    if (progress.revision === revision) break;
  }
});

/** @guarantee etcd-clients */
void test("a watch that resumes on a lagging member gets no progress below its start revision", async (context) => {
  const { client, engine } = await startServed(context, { watchProgressNotifyMs: 20 });
  const START = 5;
  const call = client.stream("etcdserverpb.Watch", "Watch");
  // The progress request is still in flight when the resumed watch joins the stream.
  call.send({ create_request: { key: bytes("a"), watch_id: "1", progress_notify: true } });
  call.send({ progress_request: {} });
  call.send({ create_request: { key: bytes("b"), watch_id: "2", progress_notify: true, start_revision: START } });
  let hasResumed = false;
  let intervals = 0;
  for await (const { watch_id, header, created } of call) {
    hasResumed ||= Number(watch_id) === 2;
    if (created || !hasResumed) continue;
    if (Number(watch_id) !== 1) {
      assert.ok(header!.revision >= START, `progress at revision ${header!.revision}`);
      break;
    }
    if (++intervals > 5) await engine.put("elsewhere", "");
  }
});

/** @guarantee etcd-clients */
void test("requested progress is neither behind nor ahead of the events of any watch on the stream", async (context) => {
  const { client, engine } = await startServed(context, { watchProgressNotifyMs: 20 }, { timeoutMs: 60_000 });
  const keys = ["a", "b", "c", "idle"];
  const call = client.stream("etcdserverpb.Watch", "Watch");
  for (const key of keys) call.send({ create_request: { key: bytes(key), progress_notify: true, start_revision: 1 } });
  call.send({ progress_request: {} });
  let isDone = false;
  const writers = keys.slice(0, -1).map(async (key) => {
    while (!isDone) await Promise.all(Array.from({ length: 5 }, () => engine.put(key, "")));
  });
  const seen = new Set<number>();
  let [highest, verified, responses] = [1, 1, 0];
  try {
    for await (const { watch_id, header, events, created } of call) {
      for (const { kv } of events) seen.add(kv!.mod_revision);
      if (created) continue;
      const revision = events.at(-1)?.kv!.mod_revision ?? header!.revision;
      const isRequested = watch_id === NO_WATCH;
      assert.ok(!isRequested || revision >= highest, `progress at ${revision} after revision ${highest}`);
      highest = Math.max(highest, revision);
      if (!isRequested) continue;
      // Every revision has an event for one of the watches.
      while (verified < revision) assert.ok(seen.has(++verified), `progress at ${revision} without the event at ${verified}`);
      if (++responses === 200) break;
      call.send({ progress_request: {} });
    }
  } finally {
    isDone = true;
    await Promise.all(writers);
  }
});
