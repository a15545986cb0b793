/**
 * One of our members in comparison.ts: `member.ts machine|keys DIRECTORY ADDRESS ADDRESSES`. It prints a line once it is
 * ready, and then responds to each line of JSON with another. Only the leader runs the callers.
 */
import { createInterface } from "node:readline";
import { defineMachine, Engine } from "d-engine";

export interface MachineLoad {
  readonly operation: "write" | "linearizable" | "eventual" | "inspect";
  readonly callers: number;
  readonly durationMs: number;
  /** Ends the load early. */
  readonly maxCalls?: number;
}

export interface MachineReport {
  readonly perSecond: number;
  /** The response to "inspect". */
  readonly footprint?: Readonly<Record<"rssBytes" | "heapBytes" | "storeBytes" | "openMs", number>>;
}

const ACCOUNTS = 10_000;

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
const engine = await Engine.open({ dataDir, name: nameOf(address), peer: { listen: address }, bootstrap });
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

async function measure({ operation, callers, durationMs, maxCalls = Number.POSITIVE_INFINITY }: MachineLoad): Promise<number> {
  const call = createCall(operation);
  const startedAt = performance.now();
  let calls = 0;
  const runCaller = async (): Promise<void> => {
    while (calls < maxCalls && performance.now() - startedAt < durationMs) {
      calls++;
      await call(`account-${Math.floor(Math.random() * ACCOUNTS)}`);
    }
  };
  await Promise.all(Array.from({ length: callers }, runCaller));
  return (1_000 * calls) / (performance.now() - startedAt);
}

async function inspect(): Promise<NonNullable<MachineReport["footprint"]>> {
  const { rss: rssBytes, heapUsed: heapBytes } = process.memoryUsage();
  const { dataBytes: storeBytes } = await engine.maintenance.status();
  const startedAt = performance.now();
  await using _second = await engine.machine(ledger);
  return { rssBytes, heapBytes, storeBytes, openMs: performance.now() - startedAt };
}

const respond = (report: MachineReport): boolean => process.stdout.write(`${JSON.stringify(report)}\n`);

respond({ perSecond: 0 });
for await (const line of createInterface({ input: process.stdin })) {
  const load = JSON.parse(line) as MachineLoad;
  if (!engine.isLeader()) respond({ perSecond: 0 });
  else respond(load.operation === "inspect" ? { perSecond: 0, footprint: await inspect() } : { perSecond: await measure(load) });
}
await engine.close();
