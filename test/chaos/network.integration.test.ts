/** Tests that both networks inject real faults, and that namespaces leave nothing behind. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readlinkSync } from "node:fs";
import { tmpdir } from "node:os";
import { createInterface } from "node:readline";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { NamespaceNetwork, namespacesUnavailableReason } from "./namespace-network.ts";
import type { ChaosNetwork } from "./network.ts";
import { ProxyNetwork } from "./proxy-network.ts";

const skip = (await namespacesUnavailableReason()) ?? false;
const timeout = 60_000;

/** A program that sends its input to its peer, and prints what it receives and when a connection closes. */
const PEER_PROGRAM = `
  const net = require("node:net");
  const [own, peer] = process.argv.slice(1).map((address) => address.split(":"));
  const port = JSON.parse(process.env.ROUTES)[peer[1]] ?? peer[1];
  const print = (socket) => socket.on("error", () => {}).on("data", (bytes) => process.stdout.write(bytes));
  net.createServer(print).listen(own[1], own[0], () => console.log("listens"));
  let link;
  const onClose = () => { link = undefined; console.log("ended"); };
  process.stdin.on("data", (bytes) => (link ??= print(net.connect(port, peer[0])).on("close", onClose)).write(bytes));
  process.stdin.on("end", () => process.exit());
`;

interface TestPeer {
  send(line: string): void;
  receive(): Promise<unknown>;
}

async function startPeer(t: TestContext, network: ChaosNetwork, names: readonly [own: string, peer: string]): Promise<TestPeer> {
  const { launcher, routes } = network.endpointOf(names[0]);
  const [program, ...args] = [...launcher, process.execPath, "-e", PEER_PROGRAM];
  const addresses = names.map((name) => network.endpointOf(name).peer.listen);
  const child = spawn(program, [...args, ...addresses], { env: { ...process.env, ROUTES: JSON.stringify(routes) } });
  t.after(() => child.kill("SIGKILL"));
  const lines = createInterface(child.stdout)[Symbol.asyncIterator]();
  await lines.next();
  return { send: (line) => void child.stdin.write(`${line}\n`), receive: async () => (await lines.next()).value as unknown };
}

async function checkFaults(t: TestContext, network: ChaosNetwork): Promise<void> {
  t.after(() => network.close());
  const [a, b] = await Promise.all([startPeer(t, network, ["a", "b"]), startPeer(t, network, ["b", "a"])]);
  const assertDelivered = async (from: TestPeer, to: TestPeer, line: string): Promise<void> => {
    from.send(line);
    assert.equal(await to.receive(), line);
  };
  await network.withFault({ kind: "slow", delayMs: 100 }, [["a", "b"]], async () => {
    const startedAt = performance.now();
    await assertDelivered(a, b, "x".repeat(24 << 10));
    assert.ok(performance.now() - startedAt >= 99);
  });
  await network.withFault({ kind: "cut" }, [["a", "b"]], async () => {
    assert.equal(await a.receive(), "ended");
    a.send("refused");
    assert.equal(await a.receive(), "ended");
  });
  await assertDelivered(a, b, "healed");
  const held = b.receive();
  await network.withFault({ kind: "held" }, [["a", "b"]], async () => {
    a.send("held");
    await assertDelivered(b, a, "the other way");
    assert.equal(await Promise.race([held, sleep(100, "nothing")]), "nothing");
  });
  assert.equal(await held, "held");
  await network.reset();
  assert.deepEqual([await a.receive(), await b.receive()], ["ended", "ended"]);
}

test("the proxy delays, cuts and resets connections, and blocks one direction", { timeout }, async (t) =>
  checkFaults(t, await ProxyNetwork.open(["a", "b"])),
);

test("namespaces delay, cut and reset connections, and block one direction", { timeout, skip }, async (t) =>
  checkFaults(t, await NamespaceNetwork.open(["a", "b"], tmpdir())),
);

/** A program that pauses a process on one machine and prints all processes in namespaces. */
const OWNER_PROGRAM = `
  import { spawn } from "node:child_process";
  import { NamespaceRouter } from ${JSON.stringify(new URL("namespaces.ts", import.meta.url))};
  const router = await NamespaceRouter.open();
  const { namespace } = await router.addMachine();
  const [program, ...words] = namespace.launcher;
  const member = spawn(program, [...words, "sh", "-c", "echo; exec sleep 100"]);
  member.stdout.once("data", () => {
    member.kill("SIGSTOP");
    console.log(JSON.stringify([router.namespace.pid, namespace.pid, member.pid]));
  });
`;

function isInOtherNamespace(pid: number): boolean {
  try {
    return readlinkSync(`/proc/${pid}/ns/net`) !== readlinkSync("/proc/self/ns/net");
  } catch {
    return false; // The process has exited.
  }
}

for (const signal of ["SIGINT", "SIGKILL"] as const) {
  test(`no namespace is left after ${signal}, even if a member was paused`, { timeout, skip }, async (t) => {
    const owner = spawn(process.execPath, ["--input-type=module", "-e", OWNER_PROGRAM]);
    t.after(() => owner.kill("SIGKILL"));
    const pids = JSON.parse(String(await once(owner.stdout, "data"))) as readonly number[];
    assert.deepEqual(pids.map(isInOtherNamespace), [true, true, true]);
    owner.kill(signal);
    while (pids.some(isInOtherNamespace)) await sleep(10, undefined, { signal: t.signal });
  });
}
