/** Replicas with default addresses, on machines of whose addresses only some work. */
import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import type { EngineOptions } from "d-engine";
import { TRANSPORT_LIMITS } from "../../src/transport/limits.ts";
import { namespacesUnavailableReason } from "../chaos/namespace-network.ts";
import { NamespaceRouter } from "../chaos/namespaces.ts";
import type { LoadResult, NodeProcessCommand, TestNode } from "../support/node-commands.ts";
import { compiledUrl } from "../support/paths.ts";
import { NodeProcess } from "../support/process-cluster.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const skip = (await namespacesUnavailableReason()) ?? false;

test(
  "replicas meet over IPv6 without waiting for an IPv4 address that hangs, or that they all have",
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
        discovery: pathToFileURL(path.join(directory, "bucket")).href,
        peer: { joinKey: "k".repeat(32) },
      };
      const program = compiledUrl("test/support/node-process.ts");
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
    // The first replica dials nobody, so it shows how fast this machine is.
    assert.ok(
      Math.max(...startMs) < 1.5 * startMs[0]! + 0.8 * TRANSPORT_LIMITS.handshakeTimeoutMs,
      `a dial timed out: ${startMs.join()}`,
    );
    for (const node of nodes) {
      const { errors } = await node.request<LoadResult>({
        kind: "load",
        load: { clients: 1, ms: 50, valueBytes: 1, prefix: "k" },
      });
      assert.deepEqual(errors, []);
    }
  },
);
