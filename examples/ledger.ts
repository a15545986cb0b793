// A ledger as a replicated state machine. Three members each hold a copy of it, and the leader is closed halfway through.
// docs/state-machines.md explains the rules.
import { defineMachine } from "d-engine";
import { createTestCluster } from "d-engine/testing";

const ledger = defineMachine({
  name: "ledger",
  initial: { balances: new Map<string, number>() },
  commands: {
    open({ balances }, { account, amount }: { account: string; amount: number }) {
      if (balances.has(account)) throw new Error(`${account} already has an account`);
      if (!Number.isSafeInteger(amount) || amount < 0) throw new RangeError(`invalid amount: ${amount}`);
      balances.set(account, amount);
    },
    transfer({ balances }, { from, to, amount }: { from: string; to: string; amount: number }) {
      if (!Number.isSafeInteger(amount) || amount <= 0) throw new RangeError(`invalid amount: ${amount}`);
      // If either account fails the check, the whole command is rolled back.
      for (const [account, change] of [
        [to, amount],
        [from, -amount],
      ] as const) {
        const balance = balances.get(account);
        if (balance === undefined) throw new Error(`${account} has no account`);
        if (balance + change < 0) throw new Error(`${account} has only ${balance}`);
        balances.set(account, balance + change);
      }
      return balances.get(from);
    },
  },
});

// In production, each process calls Engine.open() or connect(), and then machine().
const cluster = await createTestCluster();
const leader = await cluster.leader();
const followers = cluster.engines.filter(({ name }) => name !== leader.name);
const first = await leader.machine(ledger);
const second = await followers[0]!.machine(ledger);
const third = await followers[1]!.machine(ledger);

await first.execute("open", { account: "ann", amount: 100 });
await second.execute("open", { account: "bob", amount: 50 });
const payment = { from: "ann", to: "bob", amount: 30 };
console.log("ann has", await first.execute("transfer", payment, { idempotencyKey: "invoice-7" }));

await leader.close();
console.log("the leader is closed");

// A retry, even through another process, gets the first result and moves no money.
console.log("ann still has", await second.execute("transfer", payment, { idempotencyKey: "invoice-7" }));
await second.execute("transfer", { ...payment, amount: 500 }).catch((error: Error) => console.log("rejected:", error.message));
console.log(await third.query(({ balances }) => Object.fromEntries(balances)));
await cluster.close();
