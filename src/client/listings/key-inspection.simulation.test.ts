import assert from "node:assert/strict";
import { test } from "node:test";
import type { Client } from "../client.ts";
import type { ChildrenOptions, SearchOptions } from "../inspection.ts";
import type { Key } from "../kv.ts";
import { SEARCH_TEXT_BYTES_MAX } from "../../core/limits.ts";
import { SimClients } from "../../testing/simulated/sim-clients.ts";
import type { Replicas } from "../test/replicas.ts";
import { createReader, openInspectedReplicas } from "../test/inspected-replicas.ts";

const DATA = { "app/": "", "app/a/1": "one", "app/a/2": "Zwei Äpfel", "app/b/1": "secret one", "app/c": "x", top: "app" };

async function fill(sim: Replicas, data: Readonly<Record<string, string>> = DATA): Promise<void> {
  await sim.wait(Promise.all(Object.entries(data).map(([key, value]) => sim.engines[0].put(key, value))));
}

async function list(sim: Replicas, client: Client, prefix: Key, options?: ChildrenOptions): Promise<string[]> {
  const { children, cursor } = await sim.wait(client.inspect.listChildren(prefix, options));
  return [
    ...children.map(({ key, kind, keys, bytes }) => `${String(key)} ${kind} ${keys} ${bytes}`),
    ...(cursor ? ["more"] : []),
  ];
}

async function find(sim: Replicas, client: Client, text: string, options?: SearchOptions): Promise<string[]> {
  const { matches, cursor } = await sim.wait(client.inspect.search({ all: true }, text, options));
  return [...matches.map(({ key, excerpt }) => `${String(key)} ${excerpt}`), ...(cursor ? ["more"] : [])];
}

test("children() lists keys and directories with their sizes, page by page and at an earlier revision", async (context) => {
  const sim = await openInspectedReplicas(context);
  await fill(sim);
  const remote = await sim.wait(new SimClients(sim).connect({}));
  for (const client of [sim.engines[0], remote]) {
    assert.deepEqual(await list(sim, client, ""), ["app/ directory 5 55", "top key 1 6"]);
    assert.deepEqual(await list(sim, client, "app/", { limit: 2 }), ["app/ key 1 4", "app/a/ directory 2 28", "more"]);
    const { cursor } = await sim.wait(client.inspect.listChildren("app/", { limit: 2 }));
    const rest = await list(sim, client, "app/", { cursor, sizes: false });
    assert.deepEqual(rest, ["app/b/ directory undefined undefined", "app/c key 1 6"]);
    assert.deepEqual(await list(sim, client, "", { delimiter: "pp" }), ["app directory 5 55", "top key 1 6"]);
  }
  const { revision } = await sim.wait(remote.inspect.listChildren(""));
  await sim.wait(remote.delete({ prefix: "app/" }));
  await sim.wait(remote.put(Uint8Array.of(0xff, 0x2f, 1), ""));
  assert.deepEqual(await list(sim, remote, ""), ["top key 1 6", "255,47 directory 1 3"]);
  assert.deepEqual(await list(sim, remote, "", { revision }), ["app/ directory 5 55", "top key 1 6"]);
  await sim.wait(remote.maintenance.compact(revision + 1));
  await assert.rejects(list(sim, remote, "", { revision }), { code: "COMPACTED" });
  await sim.wait(remote.close());
});

test("search() finds text in keys and values, with an excerpt", async (context) => {
  const sim = await openInspectedReplicas(context);
  await fill(sim, { ...DATA, long: `${"é".repeat(100)} needle ${"é".repeat(100)}` });
  const [engine] = sim.engines;
  assert.deepEqual(await find(sim, engine, "one"), ["app/a/1 one", "app/b/1 secret one"]);
  assert.deepEqual(await find(sim, engine, "app", { in: "values" }), ["top app"]);
  assert.deepEqual(await find(sim, engine, "app", { in: "keys", limit: 2 }), ["app/ undefined", "app/a/1 undefined", "more"]);
  assert.deepEqual(await find(sim, engine, "zwei"), []);
  for (const text of ["zWEI", "äPFEL"])
    assert.deepEqual(await find(sim, engine, text, { ignoreCase: true }), ["app/a/2 Zwei Äpfel"]);
  assert.deepEqual(await find(sim, engine, "needle"), [`long ...${"é".repeat(19)} needle ${"é".repeat(19)}...`]);
  await assert.rejects(find(sim, engine, ""), { code: "INVALID_ARGUMENT" });
});

test("a user and a namespace see only the keys that they may read, also in counts and search results", async (context) => {
  const sim = await openInspectedReplicas(context);
  await fill(sim);
  const [engine] = sim.engines;
  const reader = await createReader(sim, { prefix: "app/a/" }, { start: "app/c", end: "app/d" });
  assert.deepEqual(await list(sim, reader, ""), ["app/ directory 3 34"]);
  assert.deepEqual(await list(sim, reader, "app/"), ["app/a/ directory 2 28", "app/c key 1 6"]);
  assert.deepEqual(await list(sim, reader, "app/b/"), []);
  assert.deepEqual(await find(sim, reader, "one", { limit: 1 }), ["app/a/1 one"]);
  assert.deepEqual(await list(sim, reader.namespace("app/"), ""), ["a/ directory 2 28", "c key 1 6"]);
  assert.deepEqual(await find(sim, engine.namespace("app/"), "app"), []);
  assert.deepEqual(await find(sim, engine.namespace("app/").namespace("b/"), "one"), ["1 secret one"]);
  assert.deepEqual(await list(sim, engine.as("nobody"), ""), []);
});

test("the longest search text costs about as much as a short one, even in a repetitive value", async (context) => {
  const sim = await openInspectedReplicas(context);
  await fill(sim, { key: "a".repeat(1_000_000) });
  const measureMicros = async (length: number): Promise<number> => {
    let least = Number.POSITIVE_INFINITY;
    for (let round = 0; round < 3; round++) {
      const before = process.cpuUsage();
      for (const ignoreCase of [false, true]) await find(sim, sim.engines[0], "ab".padEnd(length, "a"), { ignoreCase });
      const { user, system } = process.cpuUsage(before);
      least = Math.min(least, user + system);
    }
    return least;
  };
  const [short, long] = [await measureMicros(4), await measureMicros(SEARCH_TEXT_BYTES_MAX)];
  assert.ok(long < 10 * short, `${long} and ${short} microseconds of CPU time`);
});

test("a queue that the user may read only in part is left out of the listing", async (context) => {
  const sim = await openInspectedReplicas(context);
  const [engine] = sim.engines;
  for (const name of ["partial", "whole"]) await sim.wait(engine.queue(name).add(1));
  const [partial, whole] = (await sim.wait(engine.inspect.listQueues())).queues;
  const reader = await createReader(sim, { prefix: `${partial!.prefix}j` }, { prefix: whole!.prefix });
  assert.deepEqual((await sim.wait(reader.inspect.listQueues())).queues, [whole]);
});
