/** @guarantee discovery */
/** Replicas with default addresses, on machines of whose addresses only some work. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import type { EngineOptions } from "d-engine";
import { namespacesUnavailableReason } from "../chaos/namespace-network.ts";
import { NamespaceRouter } from "../chaos/namespaces.ts";
import type { LoadResult, NodeProcessCommand, TestNode } from "../support/node-commands.ts";
import { repoUrl } from "../support/paths.ts";
import { NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const skip = (await namespacesUnavailableReason()) ?? false;

test(
  "replicas meet over IPv6 beside an IPv4 address that hangs, and one that they all have",
  { skip, timeout: 120_000 },
  async (context) => {
    const directory = temporaryDirectory();
    const router = await NamespaceRouter.open();
    const nodes: TestNode[] = [];
    context.after(async () => {
      await Promise.all(nodes.map((node) => node.kill()));
      await router.close();
    });
    await router.namespace.run([
      "echo 1 > /proc/sys/net/ipv6/conf/all/forwarding",
      "echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad",
    ]);
    const startMs: number[] = [];
    for (const number of [1, 2, 3]) {
      const { namespace, ip, device } = await router.addMachine();
      await router.namespace.run([`ip route add blackhole ${ip}`, `ip address add fd00:${number}::1/64 dev ${device} nodad`]);
      await namespace.run([
        "ip address add 192.0.2.1/32 dev eth0",
        `ip address add fd00:${number}::2/64 dev eth0 nodad`,
        `ip -6 route add default via fd00:${number}::1`,
      ]);
      const options: EngineOptions = {
        dataDir: path.join(directory, String(number)),
        role: "voter",
        discovery: pathToFileURL(path.join(directory, "bucket")).href,
        peer: { joinKey: "k".repeat(32) },
      };
      const program = repoUrl("test/support/node-process.ts");
      nodes.push(
        new NodeProcess<NodeProcessCommand>(`n${number}`, {
          program,
          args: [JSON.stringify(options)],
          launcher: namespace.launcher,
        }),
      );
      const startedAt = performance.now();
      await nodes.at(-1)!.start();
      startMs.push(Math.round(performance.now() - startedAt));
    }
    context.diagnostic(`started in ${startMs.join(", ")} ms`);
    for (const node of nodes) {
      const { errors } = await node.request<LoadResult>({
        kind: "load",
        load: { clients: 1, ms: 50, valueBytes: 1, prefix: "k" },
      });
      assert.deepEqual(errors, []);
    }
  },
);

test("neither a dial nor a request waits for an address that hangs", { skip, timeout: 120_000 }, async (context) => {
  const router = await NamespaceRouter.open();
  context.after(() => router.close());
  const { namespace } = await router.addMachine();
  await router.namespace.run(["ip route add blackhole 192.0.2.1"]);
  // No dial times out, so without probes of the other addresses this never ends.
  const program = `
    import { TestMember } from "${repoUrl("src/transport/test/test-member.ts").href}";
    const dialer = await new TestMember(1).open({ limits: { handshakeTimeoutMs: 600000 } });
    const peer = await new TestMember(2).open();
    const address = "192.0.2.1:2380," + peer.address.address;
    dialer.transport.setPeers([{ id: peer.id, address }]);
    await dialer.waitForReport("up " + peer.id);
    dialer.send(peer, "snapshot", "chunk");
    await peer.waitUntil(() => peer.received.length === 1);
    await Promise.allSettled(Array.from({ length: 12 }, () => dialer.transport.sendRequest(address, Uint8Array.of(0))));
    process.exit();`;
  await namespace.run([`timeout 60 '${process.execPath}' --input-type=module -e '${program}'`]);
});
