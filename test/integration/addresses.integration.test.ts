/** Tests a member that comes back on another machine with the same disk and name, as a pod does. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import type { EngineOptions } from "d-engine";
import { namespacesUnavailableReason } from "../chaos/namespace-network.ts";
import { NamespaceRouter, type RoutedMachine } from "../chaos/namespaces.ts";
import type { NodeProcessCommand, TestNode } from "../support/node-commands.ts";
import { leaderOf, NodeProcess } from "../support/process-cluster.ts";
import { repoUrl } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const skip = (await namespacesUnavailableReason()) ?? false;
const NAMES = ["n1", "n2", "n3"];
/**
 * The guarantee is about a second, and the rest is slack for a busy machine. A dial times out only
 * after 5 s.
 */
const REDISCOVERY_MS_MAX = 4_000;

async function startOn(
  { namespace }: RoutedMachine,
  { name, ip, directory }: Record<"name" | "ip" | "directory", string>,
): Promise<TestNode> {
  await namespace.run([`mount --no-mtab --bind '${path.join(directory, "hosts")}' /etc/hosts`]);
  const options: EngineOptions = {
    name,
    dataDir: path.join(directory, name),
    peer: { listen: `${ip}:2380`, advertise: `${name}.test:2380`, insecure: true },
    bootstrap: Object.fromEntries(NAMES.map((peer) => [peer, `${peer}.test:2380`])),
  };
  const program = repoUrl("test/support/node-process.ts");
  const node = new NodeProcess<NodeProcessCommand>(name, {
    program,
    args: [JSON.stringify(options)],
    launcher: namespace.launcher,
  });
  await node.start();
  return node;
}

/** @guarantee availability */
test(
  "a member that returns with a new IP under the same name is found in about a second",
  { skip, timeout: 120_000 },
  async (t) => {
    const directory = temporaryDirectory();
    const router = await NamespaceRouter.open();
    const nodes = new Map<string, TestNode>();
    t.after(async () => {
      await Promise.all([...nodes.values()].map((node) => node.kill()));
      await router.close();
    });
    const machines = new Map<string, RoutedMachine>();
    const lines = new Map<string, string>();
    const setHost = (name: string, ip: string): void => {
      lines.set(name, `${ip} ${name}.test\n`);
      writeFileSync(path.join(directory, "hosts"), [...lines.values()].join(""));
    };
    const start = async (name: string, ip: string): Promise<void> => {
      nodes.set(name, await startOn(machines.get(name)!, { name, ip, directory }));
    };
    for (const name of NAMES) machines.set(name, await router.addMachine());
    for (const [name, { ip }] of machines) setHost(name, ip);
    await Promise.all([...machines].map(([name, { ip }]) => start(name, ip)));
    await Promise.all([...nodes.values()].map((node) => node.request({ kind: "leader" })));
    const leader = await leaderOf([...nodes.values()]);
    const name = NAMES.find((peer) => peer !== leader.name)!;

    /** The old machine goes silent without closing its connections. */
    const move = async (): Promise<RoutedMachine> => {
      const { ip } = machines.get(name)!;
      await router.namespace.run([`ip rule add to ${ip}/24 blackhole`, `ip rule add from ${ip}/24 blackhole`]);
      await nodes.get(name)!.kill();
      const machine = await router.addMachine();
      machines.set(name, machine);
      return machine;
    };
    /** A member learns of the leader only over a connection that the leader dialed. */
    const assertRediscovered = async (ip: string): Promise<void> => {
      await start(name, ip);
      const startedAt = performance.now();
      await nodes.get(name)!.request({ kind: "leader" });
      const ms = Math.round(performance.now() - startedAt);
      t.diagnostic(`rediscovered at ${ip} after ${ms} ms`);
      assert.ok(ms < REDISCOVERY_MS_MAX, `${ms} ms`);
    };

    await t.test("from its inbound connection, while the name still resolves to the old IP", async () =>
      assertRediscovered((await move()).ip),
    );

    await t.test("from the changed hosts file, if it does not listen on its source IP", async () => {
      const { ip, namespace } = await move();
      const second = ip.replace(/2$/, "3");
      await namespace.run([`ip address add ${second}/24 dev eth0`]);
      setHost(name, second);
      await assertRediscovered(second);
    });
  },
);
