/**
 * Notes when a transaction of Drizzle ends. On `pg`, Drizzle keeps no trace of that, and runs a late statement in whichever
 * transaction has borrowed the connection since.
 */
import { describeValue } from "../../../client/validation.ts";
import { invalidArgument } from "../../../errors.ts";

/** The parent of a savepoint is a transaction, and that of a transaction is a database. */
const transactions = new WeakMap<object, { readonly parent: object; hasEnded: boolean }>();

/**
 * Calls Drizzle's `parent.transaction(work, config)`, and makes every outbox reject the transaction once `work` has ended.
 * Otherwise, an `add()` that nobody awaited can join another request's transaction. `parent` is a database, or a transaction in
 * which to create a savepoint. Rejects with INVALID_ARGUMENT if it is neither.
 *
 * @experimental
 * @example
 * await runDrizzleTransaction(db, async (tx) => {
 *   await outbox.add(tx, receipts, { order: 17 });
 * });
 */
export async function runDrizzleTransaction<Transaction extends object, Result, Config>(
  parent: { transaction(work: (transaction: Transaction) => Promise<unknown>, config?: Config): Promise<unknown> },
  work: (transaction: Transaction) => Promise<Result>,
  config?: Config,
): Promise<Result> {
  if (typeof parent?.transaction !== "function")
    throw invalidArgument("parent", `must be a database or a transaction of Drizzle, got ${describeValue(parent)}`);
  const trackedWork = async (transaction: Transaction): Promise<Result> => {
    const state = { parent, hasEnded: false };
    transactions.set(transaction, state);
    try {
      return await work(transaction);
    } finally {
      state.hasEnded = true;
    }
  };
  return (await parent.transaction(trackedWork, config)) as Result;
}

/** Returns false for a transaction that runDrizzleTransaction() did not begin. */
export function hasDrizzleTransactionEnded(transaction: object): boolean {
  const state = transactions.get(transaction);
  return state !== undefined && (state.hasEnded || (state.parent !== transaction && hasDrizzleTransactionEnded(state.parent)));
}
