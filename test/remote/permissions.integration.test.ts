/** Tests the permissions that each feature requires, through every kind of client. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { z } from "zod";
import { EngineError, type Client } from "../../src/index.ts";
import { startServed } from "../../src/server/test/wire.ts";
import { connectForTest } from "../../src/remote/test/clients.ts";

const LONG_TIMEOUTS = { timeoutMs: 60_000, connectTimeoutMs: 20_000, pingTimeoutMs: 60_000, thread: "inline" } as const;
const LONG_TTL = { leaseTtlMs: 60_000 };

/** Resolves when the job has run, and rejects with the first error that it reports. */
async function runJob(start: (run: () => void, onError: (error: unknown) => void) => AsyncDisposable): Promise<void> {
  let job: AsyncDisposable | undefined;
  try {
    await new Promise<void>((resolve, reject) => (job = start(resolve, reject)));
  } finally {
    await job?.[Symbol.asyncDispose]();
  }
}

/** Each uses the prefix NAME/, or the key NAME. */
const FEATURES: Readonly<Record<string, readonly ["prefix" | "key", (client: Client, name: string) => Promise<unknown>]>> = {
  lock: [
    "prefix",
    (client, name) =>
      Promise.all([1, 2, 3].map(() => client.withLock(name, LONG_TTL, () => client.count({ prefix: `${name}/` })))),
  ],
  tryLock: ["prefix", async (client, name) => (await client.tryLock(name, LONG_TTL))!.release()],
  election: [
    "prefix",
    async (client, name) => {
      const election = client.election(name);
      await using leadership = await election.campaign(LONG_TTL);
      await leadership.proclaim("b");
      await election.leader();
      for await (const _ of election.watchLeader()) break;
    },
  ],
  singleton: ["prefix", (client, name) => runJob((run, onError) => client.singleton(name, { ...LONG_TTL, onError }, run))],
  schedule: [
    "prefix",
    (client, name) => runJob((run, onError) => client.schedule(name, { everyMs: 100 }, { ...LONG_TTL, onError }, run)),
  ],
  collection: [
    "prefix",
    async (client, name) => {
      const documents = client.collection(name, { schema: z.number() });
      await documents.put("a", 1);
      await documents.update("a", () => 2);
      await (await documents.view()).close();
      for await (const _ of documents.scan()) await documents.delete("a");
    },
  ],
  view: ["prefix", async (client, name) => (await client.view({ prefix: `${name}/` })).close()],
  namespace: ["prefix", (client, name) => client.namespace(`${name}/`).withLock("inner", LONG_TTL, () => {})],
  register: [
    "key",
    async (client, name) => {
      await using presence = await client.register(name, "a", LONG_TTL);
      await presence.update("b");
    },
  ],
  update: ["key", (client, name) => client.update(name, () => "a")],
  put: ["key", (client, name) => client.put(name, "a")],
  compareAndSwap: ["key", (client, name) => client.compareAndSwap(name, "a", "b")],
  delete: ["key", (client, name) => client.delete(name)],
};

/** @guarantee remote-clients */
test("permissions on a feature's name are enough to use it, and a denial names the key", async (context) => {
  const { engine, address } = await startServed(context, {}, { thread: "inline", timeoutMs: 60_000 });
  const permissions = Object.entries(FEATURES).flatMap(([name, [kind]]) => {
    const toTarget = (key: string) => (kind === "key" ? key : { prefix: `${key}/` });
    return [
      { access: "readwrite", target: toTarget(name) } as const,
      { access: "read", target: toTarget(`read-only-${name}`) } as const,
    ];
  });
  await engine.auth.addRole({ name: "app", permissions });
  await engine.auth.addUser({ name: "app", password: "secret", roles: ["app"] });
  await engine.auth.addUser({ name: "root", roles: ["root"] });
  await engine.auth.enable();
  const options = { endpoints: [address], auth: { username: "app", password: "secret" }, ...LONG_TIMEOUTS };
  for (const client of [
    engine.as("app"),
    await connectForTest(context, options),
    await connectForTest(context, { ...options, protocol: "etcd" }),
  ]) {
    for (const [name, [, use]] of Object.entries(FEATURES)) {
      await use(client, name);
      for (const denied of [`other-${name}`, ...(name === "view" ? [] : [`read-only-${name}`])]) {
        const error = await use(client, denied).catch((thrown: unknown) => thrown);
        assert.ok(EngineError.is(error, "PERMISSION_DENIED") && error.message.includes(denied), `${denied}: ${String(error)}`);
      }
    }
    await assert.rejects(client.put("other", ""), { details: { access: "write", target: "other" } });
    await client.close();
  }
});
