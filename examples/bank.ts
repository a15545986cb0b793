/**
 * Runs a custom state machine, a bank (bank/machine.ts), on three nodes. The nodes share one
 * process to keep the example short; in production, each has its own. The state machine is passed
 * as a module because it runs on each node's thread.
 */
import { RaftNode } from "d-engine/raft";
import { decode, encode, type Order, type Receipt } from "./bank/machine.ts";

const bootstrap = { n1: "127.0.0.1:23811", n2: "127.0.0.1:23812", n3: "127.0.0.1:23813" };
const stateMachine = { module: new URL("./bank/machine.js", import.meta.url) };

const nodes = await Promise.all(
  Object.entries(bootstrap).map(([name, listen]) =>
    RaftNode.open({ dataDir: `./${name}`, name, peer: { listen }, bootstrap, stateMachine }),
  ),
);
const [n1] = nodes as [RaftNode, RaftNode, RaftNode];

async function submit(node: RaftNode, order: Order): Promise<Receipt> {
  const { result } = await node.propose(encode(order));
  return decode(result) as Receipt;
}

const balance = async (node: RaftNode, name: string): Promise<number> => decode(await node.read(encode(name))) as number;

// Balances persist from earlier runs.
await submit(n1, { kind: "deposit", to: "ann", amount: 100 });
await submit(n1, { kind: "deposit", to: "bob", amount: 50 });
const before = await balance(n1, "");
console.log(`opened ${await balance(n1, "ann")} and ${await balance(n1, "bob")}`);

// When the leader is closed, the other nodes elect a new one. Callers see at most a short pause.
const { id: leader } = await n1.waitReady();
const others = nodes.filter(({ memberId }) => memberId !== leader);
await nodes.find(({ memberId }) => memberId === leader)?.close();
console.log("the leader is closed");

const [first, second] = others as [RaftNode, RaftNode];
const receipts = await Promise.all([
  ...Array.from({ length: 5 }, (_, i) =>
    submit(i % 2 === 0 ? first : second, { kind: "transfer", from: "ann", to: "bob", amount: 10 }),
  ),
  submit(first, { kind: "transfer", from: "nobody", to: "bob", amount: 10 }),
]);
const rejected = receipts.filter(({ done }) => !done).length;
console.log(receipts.length - rejected === 5 && rejected === 1 ? "five transfers, one rejected" : "the bank is broken");
// Transfers preserve the total, so every run prints 150.
console.log("total", (await balance(second, "")) - before + 150);

await Promise.all(others.map((node) => node.close()));
