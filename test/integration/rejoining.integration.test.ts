/** @guarantee automatic-recovery */
/**
 * A recovery with real threads, sockets and disks. The simulator covers the faults (test/simulation/availability-scenarios.ts).
 */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { Engine, type Client } from "d-engine";
import { connect } from "d-engine/client";
import { serve } from "d-engine/server";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { until } from "../../src/host/test/until.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const poll = (condition: () => boolean | Promise<boolean>, maxWaitMs?: number): Promise<void> =>
  until(async () => (await condition()) || (await sleep(100, false)), maxWaitMs);

/** Starts one of everything that must carry on, and returns what each has seen. */
async function startWork(client: Client, name: string): Promise<Set<string>> {
  const seen = new Set<string>();
  const onError = (): void => {};
  client.queue<string>(`jobs-${name}`).work({ onError }, ({ data }) => void seen.add(`job ${data}`));
  client.singleton(`tasks/${name}`, { onError }, async ({ signal }) => {
    seen.add(seen.has("restored") || seen.has("lock lost") ? "singleton restarted" : "singleton");
    await sleep(600_000, undefined, { signal });
  });
  const watch = async (): Promise<void> => {
    for await (const batch of client.watch("key", { ifCompacted: "reset" }))
      seen.add(batch.kind === "reset" ? batch.reason : batch.kind);
  };
  const listen = async (): Promise<void> => {
    for await (const { kind } of client.channel("news").subscribe()) seen.add(kind);
  };
  for (const loop of [watch, listen]) loop().catch((error: unknown) => seen.add(String(error)));
  const lock = await client.lock(`locks/${name}`, { leaseTtlMs: 600_000 });
  lock.signal.addEventListener("abort", () => seen.add("lock lost"));
  return seen;
}

test("a survivor of a recovery rejoins, with its attached engine, its server threads and their clients", async (context) => {
  const closing: { close(): Promise<unknown> }[] = [];
  context.after(async () => {
    for (const each of closing.toReversed()) await each.close();
  });
  const root = temporaryDirectory();
  const url = pathToFileURL(path.join(root, "bucket")).href;
  const ports = await freePorts(5);
  const logs: string[] = [];
  const open = async (slot: number, role: "voter" | "learner" = "voter"): Promise<Engine> => {
    const engine = await Engine.open({
      dataDir: path.join(root, `data-${slot}`),
      discovery: url,
      backup: { url, synchronousForMs: 0 },
      ifQuorumLost: "recover",
      role,
      peer: { listen: `127.0.0.1:${ports[slot]}`, joinKey: "k".repeat(32) },
      log: ({ message }) => logs.push(`${slot} ${message}`),
    });
    closing.push(engine);
    return engine;
  };
  const lost = await open(0);
  const survivor = await open(1, "learner");
  assert.equal(logs.filter((line) => line === "1 opened").length, 1);
  const attached = await open(1, "learner");
  closing.push(await serve(survivor, { listen: `127.0.0.1:${ports[4]}`, serverThreads: process.platform === "linux" ? 2 : 1 }));
  const remote = await connect({ endpoints: [`127.0.0.1:${ports[4]}`] });
  closing.push(remote);
  const clients = Object.entries({ survivor, attached, remote });
  const seen = await Promise.all(clients.map(([name, client]) => startWork(client, name)));
  const { revision } = await survivor.put("kept", "1");

  await lost.close({ leave: false });
  // A replacement is needed only because this survivor never votes.
  const replacement = open(2);
  await poll(() => logs.some((line) => line.startsWith("1 this replica will rejoin")), 60_000);
  await assert.rejects(survivor.put("key", "0"), { code: "UNAVAILABLE", mayHaveApplied: false });
  assert.deepEqual([survivor.health().live, survivor.health().ready], [true, false]);
  const { clusterId } = await replacement;
  await poll(() => [survivor, attached].every((engine) => engine.clusterId === clusterId));

  for (const [at, [name, client]] of clients.entries()) {
    assert.equal((await client.get("kept", { consistency: "eventual" }))?.modRevision, revision);
    await client.queue(`jobs-${name}`).add("after");
    const expected = ["lock lost", "restored", "events", "gap", "message", "job after", "singleton restarted"];
    await poll(async () => {
      await Promise.all([client.put("key", name), client.channel("news").publish("hello")]);
      return expected.every((each) => seen[at]!.has(each));
    }).catch(() => assert.fail(`${name} has seen only ${[...seen[at]!].join(", ")}`));
  }
  // New connections reach both server threads, and get the new cluster's ID.
  for (let count = 0; count < 8; count++) {
    const request = { method: "POST", body: JSON.stringify({ key: btoa("kept") }), headers: { connection: "close" } };
    const { header } = (await (await fetch(`http://127.0.0.1:${ports[4]}/v3/kv/range`, request)).json()) as {
      readonly header: { readonly cluster_id: string };
    };
    assert.equal(BigInt(header.cluster_id), BigInt(`0x${clusterId}`));
  }
  await remote.close();
  await survivor.close();
  await attached.put("key", "after the takeover");
});
