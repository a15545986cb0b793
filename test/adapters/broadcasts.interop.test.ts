/** Socket.IO and a local cache on three replicas, one of which is killed. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { io } from "socket.io-client";
import { NodeProcess, ProcessCluster } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import type { ReplicaCommand } from "./broadcast-replica.ts";
import { TEST_TIMEOUT, waitUntil } from "./replicas.ts";

type Replica = NodeProcess<ReplicaCommand>;

const program = new URL("broadcast-replica.ts", import.meta.url);

/** Each returns the replicas, of which the first is the one to kill. */
const DEPLOYMENTS: Readonly<Record<string, (context: TestContext) => Promise<readonly Replica[]>>> = {
  "the leader of three members": async (context) => {
    const cluster = await ProcessCluster.create<ReplicaCommand>({ nodes: 3, program });
    context.after(() => cluster.close());
    await cluster.start();
    return [await cluster.leader(), ...(await cluster.followers())];
  },
  "the process that runs the node of a shared data directory": async (context) => {
    const args = [JSON.stringify({ dataDir: temporaryDirectory(), timeoutMs: 60_000 })];
    const replicas = ["owner", "second", "third"].map((name) => new NodeProcess<ReplicaCommand>(name, { program, args }));
    context.after(() => Promise.all(replicas.map((replica) => replica.kill())));
    for (const replica of replicas) await replica.start();
    return replicas;
  },
};

for (const [victim, deploy] of Object.entries(DEPLOYMENTS)) {
  /** @guarantee channels */
  test(`chat and caches survive the death of ${victim}`, TEST_TIMEOUT, async (context) => {
    const replicas = await deploy(context);
    const ports = await Promise.all(replicas.map((replica) => replica.request<number>({ kind: "start" })));
    const users = ["ann", "bob", "cy"].map((user, at) => {
      const socket = io(`http://127.0.0.1:${ports[at]}`, { auth: { user }, transports: ["websocket"], reconnection: false });
      context.after(() => socket.close());
      const events: unknown[] = [];
      socket.on("said", (text) => events.push(text)).on("reload", () => events.push("reload"));
      return { socket, events };
    });
    const [ann, bob, cy] = [users[0]!, users[1]!, users[2]!];
    for (const { socket } of users) await waitUntil(async () => String(await socket.emitWithAck("who")) === "ann,bob,cy");
    ann.socket.emit("say", Buffer.from("hello"));
    await waitUntil(() => [bob, cy].every(({ events }) => events.some((event) => Buffer.isBuffer(event))));

    const file = path.join(temporaryDirectory(), "row");
    const [first, ...survivors] = replicas as [Replica, ...Replica[]];
    const readAll = async (): Promise<string> =>
      String(await Promise.all(survivors.map((each) => each.request({ kind: "read", file }))));
    writeFileSync(file, "one");
    assert.equal(await readAll(), "one,one");
    writeFileSync(file, "unannounced");
    assert.equal(await readAll(), "one,one");
    await first.request({ kind: "write", file, text: "two" });
    await waitUntil(async () => (await readAll()) === "two,two");

    for (const { events } of users) events.length = 0;
    await assert.rejects(first.request({ kind: "write", file, text: "three", dies: true }), { code: "GONE" });
    await waitUntil(async () => (await readAll()) === "three,three");
    await waitUntil(() => [bob, cy].every(({ events }) => events.includes("reload")));
    // That gap may mark the start of the outage, during which a request can be lost like any message.
    for (const [from, to] of [
      [bob, cy],
      [cy, bob],
    ] as const) {
      await waitUntil(() => {
        from.socket.emit("say", `back with ${from.socket.id}`);
        return to.events.includes(`back with ${from.socket.id}`);
      });
    }
    // The dead replica has not expired yet, but the request must not time out.
    assert.deepEqual(await bob.socket.emitWithAck("who"), ["bob", "cy"]);
    await survivors[0]!.request({ kind: "write", file, text: "four" });
    await waitUntil(async () => (await readAll()) === "four,four");
  });
}
