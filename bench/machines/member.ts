/** One of our members in comparison.ts: `member.ts machine|keys DIRECTORY ADDRESS ADDRESSES`. load.ts has its protocol. */
import { defineMachine, Engine } from "d-engine";
import { serveLoads, type MachineLoad, type MachineReport } from "./load.ts";

const ledger = defineMachine({
  name: "ledger",
  initial: { balances: new Map<string, number>() },
  commands: {
    credit({ balances }, { account, amount }: { account: string; amount: number }) {
      const balance = (balances.get(account) ?? 0) + amount;
      balances.set(account, balance);
      return balance;
    },
  },
});

const [side, dataDir, address, addresses] = process.argv.slice(2) as [string, string, string, string];
const nameOf = (peer: string): string => `n${peer.split(":")[1]}`;
const bootstrap = Object.fromEntries(addresses.split(",").map((peer) => [nameOf(peer), peer]));
const engine = await Engine.open({ dataDir, name: nameOf(address), peer: { listen: address, insecure: true }, bootstrap });
await engine.waitReady({ timeoutMs: 60_000 });
const machine = side === "machine" ? await engine.machine(ledger) : undefined;

function createCall(operation: MachineLoad["operation"]): (account: string) => Promise<unknown> {
  if (operation === "write")
    return machine === undefined
      ? (account) => engine.increment(account)
      : (account) => machine.execute("credit", { account, amount: 1 });
  const options = { consistency: operation === "eventual" ? "eventual" : "linearizable" } as const;
  return machine === undefined
    ? (account) => engine.get(account, options)
    : (account) => machine.query(options, ({ balances }) => balances.get(account));
}

async function inspect(): Promise<NonNullable<MachineReport["footprint"]>> {
  const { rss: rssBytes, heapUsed: heapBytes } = process.memoryUsage();
  const { dataBytes: storeBytes } = await engine.maintenance.status();
  const startedAt = performance.now();
  await using _second = await engine.machine(ledger);
  return { rssBytes, heapBytes, storeBytes, openMs: performance.now() - startedAt };
}

await serveLoads({ isLeader: () => engine.isLeader(), createCall, inspect });
await engine.close();
