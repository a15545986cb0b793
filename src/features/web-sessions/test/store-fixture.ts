import { promisify } from "node:util";
import type { SessionData } from "express-session";
import type { Client } from "../../../client/client.ts";
import {
  createExpressSessionStore,
  type ExpressSessionStore,
  type ExpressSessionStoreOptions,
} from "../adapters/express-session.ts";

export const TTL_MS = 100_000;

export type Data = Record<string, unknown>;

type Call<T = void> = (...args: unknown[]) => Promise<T>;

interface PromisedStore extends Record<"set" | "touch" | "destroy" | "clear", Call> {
  readonly store: ExpressSessionStore;
  readonly get: Call<Data | null>;
  readonly all: Call<Data[]>;
  readonly length: Call<number>;
}

/** The store, through its callbacks. */
export function openStore(client: Client, options?: ExpressSessionStoreOptions<SessionData>): PromisedStore {
  const store = createExpressSessionStore(client, { defaultTtlMs: TTL_MS, ...options });
  const call =
    <T = void>(name: "get" | "set" | "touch" | "destroy" | "all" | "length" | "clear") =>
    (...args: unknown[]): Promise<T> =>
      Reflect.apply(promisify(store[name] as () => void), store, args) as Promise<T>;
  const reads = { get: call<Data | null>("get"), all: call<Data[]>("all"), length: call<number>("length") };
  return { ...reads, store, set: call("set"), touch: call("touch"), destroy: call("destroy"), clear: call("clear") };
}

export const session = (data: Data = {}): Data => ({ cookie: { originalMaxAge: null }, ...data });
