/** One of our members in comparison.ts: `member.ts machine|keys|log DIRECTORY ADDRESS ADDRESSES`. load.ts has its protocol. */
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
const appendToLog = side === "log" ? openPlainLog() : undefined;

/** A state machine stripped down to a key for each batch and a watch. It has no rollback, digests, snapshots or timeouts. */
function openPlainLog(): (account: string) => Promise<number> {
  const balances = new Map<string, number>();
  const callersByKey = new Map<string, ((balance: number) => void)[]>();
  let batch: { key: string; credits: { account: string; amount: number }[] } | undefined;
  let batches = 0;
  const follow = async (): Promise<void> => {
    for await (const update of engine.watch({ prefix: "log/" })) {
      for (const event of update.kind === "events" ? update.events : []) {
        if (event.kind !== "put") continue;
        const callers = callersByKey.get(event.kv.key);
        callersByKey.delete(event.kv.key);
        (JSON.parse(event.kv.text()) as NonNullable<typeof batch>["credits"]).forEach(({ account, amount }, at) => {
          const balance = (balances.get(account) ?? 0) + amount;
          balances.set(account, balance);
          callers?.[at]!(balance);
        });
      }
    }
  };
  const flush = (): void => {
    void engine.txn({
      success: [
        { put: batch!.key, value: JSON.stringify(batch!.credits) },
        { put: "head", value: "" },
      ],
    });
    batch = undefined;
  };
  follow().catch(() => {}); // The engine has been closed.
  return (account) =>
    new Promise((resolve) => {
      if (batch === undefined) {
        batch = { key: `log/${address}/${batches++}`, credits: [] };
        callersByKey.set(batch.key, []);
        process.nextTick(flush);
      }
      batch.credits.push({ account, amount: 1 });
      callersByKey.get(batch.key)!.push(resolve);
    });
}

function createCall(operation: MachineLoad["operation"]): (account: string) => Promise<unknown> {
  if (appendToLog !== undefined) return appendToLog;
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
