/** Socket.IO on three processes, which must behave the same on Redis and on d-engine. */
import assert from "node:assert/strict";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { serve } from "d-engine/server";
import { io } from "socket.io-client";
import { redisVersion, startRedis } from "../../bench/harness/redis.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";
import { NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { openReplicas, TEST_TIMEOUT, waitUntil } from "./replicas.ts";
import type { SocketIoCommand } from "./socket-io-replica.ts";

type Replica = NodeProcess<SocketIoCommand>;

const program = new URL("socket-io-replica.ts", import.meta.url);
const USERS = ["ann", "bob", "cy"];

/** Each returns the options of the three processes. */
const BACKENDS = {
  Redis: async (context: TestContext): Promise<object[]> => {
    const server = await startRedis(temporaryDirectory() + path.sep, "none");
    context.after(() => server.close());
    return USERS.map(() => ({ redisPort: server.port }));
  },
  "three members": async (): Promise<object[]> => {
    const bootstrap = await freeAddresses(USERS);
    return USERS.map((name) => ({ name, bootstrap, dataDir: temporaryDirectory(), peer: { listen: bootstrap[name] } }));
  },
  "connect()": async (context: TestContext): Promise<object[]> => {
    const server = await serve((await openReplicas(context)).engine, { listen: "127.0.0.1:0" });
    context.after(() => server.close());
    return USERS.map(() => ({ endpoints: server.addresses }));
  },
};

async function connectUser(context: TestContext, replica: Replica, user: string, namespace = "/"): Promise<unknown[]> {
  const url = `http://127.0.0.1:${await replica.request<number>({ kind: "port" })}${namespace}`;
  const socket = io(url, { auth: { user }, transports: ["websocket"], forceNew: true, reconnection: false });
  context.after(() => socket.close());
  const events: unknown[] = [];
  socket
    .on("ask", (reply) => reply())
    .on("event", (first) => events.push(first))
    .on("disconnect", () => events.push("disconnect"));
  await new Promise<void>((resolve) => socket.once("connect", resolve));
  return events;
}

async function deploy(context: TestContext, options: readonly object[]) {
  const replicas = USERS.map(
    (name, at) => new NodeProcess<SocketIoCommand>(name, { program, args: [JSON.stringify(options[at])] }),
  );
  context.after(() => Promise.all(replicas.map((replica) => replica.kill())));
  await Promise.all(replicas.map((replica) => replica.start()));
  const events = await Promise.all(replicas.map((replica, at) => connectUser(context, replica, USERS[at]!)));
  for (const replica of replicas)
    await waitUntil(async () => String(await replica.request({ kind: "ask", timeoutMs: 5_000 })).startsWith("3,3,2"));
  return { replicas: replicas as [Replica, Replica, Replica], events: events as [unknown[], unknown[], unknown[]] };
}

for (const [name, prepare] of Object.entries(BACKENDS)) {
  const skip = name === "Redis" && redisVersion() === undefined && "Redis is not installed";
  /** @guarantee channels */
  test(
    `requests are complete or fail, and bursts and emitters arrive, on ${name}`,
    { ...TEST_TIMEOUT, skip },
    async (context) => {
      const {
        replicas: [first, second, third],
        events,
      } = await deploy(context, await prepare(context));

      await connectUser(context, second, "bob", "/document");
      await connectUser(context, first, "ann", "/document");
      assert.deepEqual(await first.request({ kind: "ask", namespace: "/document" }), [2, 2, 1, 5]);

      await second.request({ kind: "inflate", bytes: 12 << 20 });
      assert.deepEqual(await first.request({ kind: "ask" }), [3, 3, 2, 7]);
      await second.request({ kind: "inflate", bytes: 0 });

      for (const from of ["server", "emitter"] as const) {
        await second.request({ kind: "block", ms: 1_500 });
        // The larger burst exceeds a subscriber's backlog, and makes Redis disconnect the busy replica.
        await first.request({ kind: "burst", events: 20_000, bytes: name === "Redis" ? 500 : 1_000, from });
        await waitUntil(() => events.every((each) => each.at(-1) === 19_900));
        for (const each of events)
          assert.deepEqual(
            each.splice(0),
            Array.from({ length: 200 }, (_, at) => at * 100),
          );
      }

      // One replica dies while another is busy for longer than the dead one is waited for.
      await second.request({ kind: "block", ms: 3_000 });
      await third.kill();
      // On Redis, a request that is sent before the death is known times out.
      if (name === "Redis")
        await waitUntil(async () => String(await first.request({ kind: "ask", timeoutMs: 5_000 })).startsWith("2,2"));
      const outcome = await first.request<unknown[]>({ kind: "ask" });
      // The requests of 5 s may time out on an overloaded machine.
      assert.match(String(outcome), /^2,2,(1|failed),(5|failed)$/);

      await first.request({ kind: "use the emitter" });
      await waitUntil(() => events[0].includes("last") && events[1].includes("disconnect"));
      assert.deepEqual(events.slice(0, 2), [
        ["everyone", "except bob", "relayed", "last"],
        ["everyone", "pair", "relayed", "last", "disconnect"],
      ]);
    },
  );
}

/** @guarantee channels */
test("a paused member makes requests fail rather than omit its sockets", TEST_TIMEOUT, async (context) => {
  const {
    replicas: [first, second],
  } = await deploy(context, await BACKENDS["three members"]());
  second.signal("SIGSTOP");
  assert.deepEqual(await first.request({ kind: "ask", timeoutMs: 7_000 }), ["failed", "failed", "failed", "failed"]);
  second.signal("SIGCONT");
  await waitUntil(async () => String(await first.request({ kind: "ask", timeoutMs: 2_000 })) === "3,3,2,7");
});
