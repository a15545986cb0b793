/**
 * Notes when a transaction of Drizzle ends. On `pg`, Drizzle keeps no trace of that, and runs a late statement in whichever
 * transaction has borrowed the connection since. So we wrap the callback of its transaction() methods, and change nothing else.
 */
import { createNodeRequire } from "../../../../host/node-builtins.ts";

const SESSION_MODULE = "drizzle-orm/node-postgres/session";
const LOADED_SESSION_MODULE = /drizzle-orm[\\/]node-postgres[\\/]session\.cjs$/;

type Transact = (this: object, work: (transaction: object) => unknown, ...rest: unknown[]) => unknown;
type SessionModule = Partial<Record<"NodePgSession" | "NodePgTransaction", { readonly prototype: object }>>;

let installedTracking: Promise<void> | undefined;
const trackedPrototypes = new WeakSet<object>();
/** The parent of a savepoint is a transaction, and that of a transaction is a session. */
const transactions = new WeakMap<object, { readonly parent: object; hasEnded: boolean }>();

/**
 * Tracks the application's Drizzle, if it has one that is not bundled. Unless it has already required that, it may have imported
 * it, or load it either way later, so both copies are loaded. Never rejects.
 */
export function trackInstalledDrizzle(): Promise<void> {
  return (installedTracking ??= loadAndTrack());
}

async function loadAndTrack(): Promise<void> {
  try {
    const load = createNodeRequire(import.meta.url);
    const required = Object.keys(load.cache).filter((file) => LOADED_SESSION_MODULE.test(file));
    for (const file of required.length > 0 ? required : [SESSION_MODULE]) trackModule(load(file) as SessionModule);
    if (required.length === 0) trackModule(await importIfInstalled(SESSION_MODULE));
  } catch {
    // Whatever copy the application has, trackDrizzleOf() finds it later.
  }
}

function trackModule({ NodePgSession, NodePgTransaction }: SessionModule): void {
  for (const each of [NodePgSession, NodePgTransaction]) track(each?.prototype);
}

/** The name is a variable, so that bundlers leave it alone. */
function importIfInstalled(name: string): Promise<SessionModule> {
  return import(/* webpackIgnore: true */ /* @vite-ignore */ name) as Promise<SessionModule>;
}

/** Tracks the transactions that begin from now on in the copy of Drizzle, and with the driver, that this one belongs to. */
export function trackDrizzleOf(transaction: object, session: object): void {
  // The database object has this method too, and passes it on to its session.
  for (const each of "rollback" in transaction ? [session, transaction] : [session]) track(Object.getPrototypeOf(each) as object);
}

/** Returns false for a transaction that began before it was tracked. */
export function hasDrizzleTransactionEnded(transaction: object): boolean {
  const state = transactions.get(transaction);
  return state !== undefined && (state.hasEnded || hasDrizzleTransactionEnded(state.parent));
}

function track(prototype: { readonly transaction?: Transact } | undefined): void {
  const original = prototype?.transaction;
  if (prototype === undefined || typeof original !== "function" || trackedPrototypes.has(prototype)) return;
  trackedPrototypes.add(prototype);
  const transaction: Transact = function (work, ...rest) {
    const trackedWork = async (opened: object): Promise<unknown> => {
      const state = { parent: this, hasEnded: false };
      transactions.set(opened, state);
      try {
        return await work(opened);
      } finally {
        state.hasEnded = true;
      }
    };
    return original.call(this, trackedWork, ...rest);
  };
  Reflect.set(prototype, "transaction", transaction);
}
