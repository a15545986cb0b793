/** The releases of a ledger, and a cluster to run them in. */
import type { TestContext } from "node:test";
import { createTestCluster, type TestCluster, type TestClusterOptions } from "../../../testing/test-cluster.ts";
import type { DefinedMachine } from "../api.ts";
import { defineMachine } from "../client/define-machine.ts";

type LedgerState = { balance: number; payments: number };
type CentsState = { cents: number; payments: number };
type Ledger<State extends object, Extra = unknown> = DefinedMachine<
  State,
  { pay(state: State, amount: number): number } & Extra,
  {}
>;

/** Starts with 1,000, and charges `fee` for each payment. */
export function ledgerWithFee(fee: number, version = 1, previous?: Ledger<LedgerState>): Ledger<LedgerState> {
  return defineMachine({
    name: "ledger",
    version,
    previous,
    initial: { balance: 1_000, payments: 0 },
    commands: {
      pay(state, amount: number) {
        state.payments++;
        state.balance -= amount + fee;
        if (state.balance < 0) throw new RangeError("insufficient funds");
        return state.balance;
      },
    },
  });
}

/** Version 2, which counts in cents, charges a fee of 2, and adds a command. */
export function ledgerInCents(previous?: Ledger<LedgerState>): Ledger<CentsState, { refund(state: CentsState): number }> {
  return defineMachine({
    name: "ledger",
    version: 2,
    previous,
    migrate: ({ balance, payments }: LedgerState) => ({ cents: 100 * balance, payments }),
    initial: { cents: 100_000, payments: 0 },
    commands: {
      pay: (state, amount: number) => (state.payments++, (state.cents -= 100 * (amount + 2)) / 100),
      refund: (state) => (state.cents += 200) / 100,
    },
  });
}

export async function openLedgerCluster(context: TestContext, options: TestClusterOptions = {}): Promise<TestCluster> {
  const cluster = await createTestCluster({ seed: 1, ...options });
  context.after(() => cluster.close());
  return cluster;
}

/** Returns options that collect a machine's background errors. */
export function collectMachineErrors(): { readonly errors: Error[]; readonly options: { onError(error: unknown): void } } {
  const errors: Error[] = [];
  return { errors, options: { onError: (error) => void errors.push(error as Error) } };
}
