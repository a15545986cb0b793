/** Tests what clients see from a member whose cluster is not bootstrapped yet. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { ServiceName } from "../../src/wire/schema/services.ts";
import { Engine } from "../../src/index.ts";
import { serve } from "../../src/server/serve.ts";
import { bytes, WireClient } from "../../src/server/test/wire.ts";
import { freeAddresses } from "../../src/host/test/free-addresses.ts";

const CALLS: readonly (readonly [ServiceName, string, object])[] = [
  ["etcdserverpb.Maintenance", "Status", {}],
  ["etcdserverpb.Maintenance", "Alarm", {}],
  ["etcdserverpb.Maintenance", "HashKV", {}],
  ["etcdserverpb.Cluster", "MemberList", {}],
  ["etcdserverpb.Auth", "AuthStatus", {}],
  ["etcdserverpb.KV", "Range", { key: bytes("a"), serializable: true }],
  ["etcdserverpb.KV", "Put", { key: bytes("a") }],
  ["etcdserverpb.Lease", "LeaseLeases", {}],
];

test("every response carries the cluster ID, which is unknown before bootstrap", async (context) => {
  const bootstrap = await freeAddresses(["n1", "n2"]);
  const open = async (name: string): Promise<{ readonly engine: Engine; readonly client: WireClient }> => {
    const engine = await Engine.open({
      dataDir: "memory:",
      name,
      thread: "inline",
      peer: { listen: bootstrap[name]! },
      bootstrap,
    });
    context.after(() => engine.close());
    const server = await serve(engine, { listen: "127.0.0.1:0", serverThreads: 1 });
    context.after(() => server.close({ graceMs: 0 }));
    return { engine, client: new WireClient(context, server.addresses[0]!) };
  };
  const first = await open("n1");
  const fetchClusterIds = (client: WireClient, timeoutMs: number): Promise<readonly unknown[]> =>
    Promise.all(
      CALLS.map(([service, method, request]) =>
        client.call(service, method as never, request as never, { timeoutMs }).then(
          (response) => (response as { readonly header?: { readonly cluster_id: string } }).header?.cluster_id,
          (error: { readonly code: number }) => error.code,
        ),
      ),
    );
  const [zeroId, unavailable, deadlineExceeded] = ["0000000000000000", 14, 4];
  // The status reports which members it is waiting for. The hash and auth status calls wait until
  // permissions are known.
  assert.deepEqual(await fetchClusterIds(first.client, 1_500), [
    zeroId,
    unavailable,
    deadlineExceeded,
    unavailable,
    deadlineExceeded,
    deadlineExceeded,
    deadlineExceeded,
    deadlineExceeded,
  ]);
  const second = await open("n2");
  await Promise.all([first, second].map(({ engine }) => engine.waitReady()));
  const { clusterId } = first.engine;
  assert.match(clusterId, /^[0-9a-f]{16}$/);
  for (const { client } of [first, second]) assert.deepEqual(new Set(await fetchClusterIds(client, 5_000)), new Set([clusterId]));
});
