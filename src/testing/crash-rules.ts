/**
 * What each method of a test cluster's engine, and of the handles that it returns, does once the machine has crashed.
 * A method that returns a promise rejects, and needs no rule. The types derive all others from the public interfaces,
 * so a missing or wrong rule is a compile error.
 */
import type { Client } from "../client/client.ts";
import type { WorkControl } from "../client/work-control.ts";
import type { Engine } from "../engine/engine.ts";
import type { RemoteClient } from "../remote/options.ts";

/**
 *   "stream"    It returns a stream, and reading from that rejects.
 *   "handle"    It would return a handle, and throws.
 *   "self"      It returns the engine.
 *   "local"     It needs no machine, and still runs.
 *   { result }  It returns that.
 */
export type CrashRule = "stream" | "handle" | "self" | "local" | { readonly result: unknown };

type Stream = AsyncIterable<unknown> | AsyncIterator<unknown>;
/** Covers the results of up to two overloads. */
type Method<Name, F> = F extends { (...parameters: never): infer A; (...parameters: never): infer B } ? [Name, A | B] : never;
/** The name and the result of each method. */
type Methods<T> = T extends unknown ? { [Name in keyof T]-?: Method<Name, T[Name]> }[keyof T] : never;
/** A handle is an object with a method that waits. A single `any` among them would disable all checks. */
type Handles<T> = unknown extends T ? never : HandlesOf<Exclude<Extract<T, object>, PromiseLike<unknown> | AbortSignal>>;
type HandlesOf<T> = T extends unknown
  ? [Extract<Methods<T>, [unknown, PromiseLike<unknown> | Stream]>] extends [never]
    ? never
    : T
  : never;
/** The name and the type of each property that holds a handle. */
type Services<T> = T extends unknown
  ? { [K in keyof T]-?: [Handles<T[K]>] extends [never] ? never : [K, Handles<T[K]>] }[keyof T]
  : never;
type HandlesIn<Member> = Member extends [unknown, infer Value] ? Handles<Awaited<Value>> : never;
type WithChildren<T> = T | HandlesIn<Methods<T> | Services<T>>;
/** The longest path leads from a client through a collection, a view and its changes to their iterator. */
type AnyHandle = WithChildren<WithChildren<WithChildren<WithChildren<Client | WorkControl>>>>;

/** No rule fits a name that returns a promise from one handle and something else from another. */
type RuleFor<Result> = [Extract<Result, PromiseLike<unknown>>] extends [never]
  ? [Result] extends [Stream]
    ? "stream"
    : [Handles<Result>] extends [never]
      ? "local" | { readonly result: Result }
      : "handle" | "self"
  : never;
/** No rule fits a promise of a handle that isResolvedHandle() would not recognize. */
type NeedingRule<M> = M extends [unknown, PromiseLike<infer Value>] ? ([Handles<Value>] extends [ResolvedHandle] ? never : M) : M;
type NameOf<Member> = Member extends [infer Name extends PropertyKey, unknown] ? Name : never;
type ResultOf<M, Name> = M extends [Name, infer Result] ? Result : never;
type Rules<T> = { readonly [Name in NameOf<NeedingRule<Methods<T>>>]: RuleFor<ResultOf<Methods<T>, Name>> };

type ResolvedHandle = AsyncDisposable | { readonly toRevision: unknown };
type AnyView = { waitForRevision: unknown };

/** The methods that a stream must have after a crash. */
export type StreamMethod = NameOf<Methods<Extract<AnyHandle, Stream>>>;

const ROOT_RULES: Rules<Omit<Engine & RemoteClient, keyof Client>> = {
  as: "handle",
  whileLeader: "handle",
  watchState: "stream",
  watchLeader: "stream",
  onShutdown: "local",
  ref: "self",
  unref: "self",
  isLeader: { result: false },
  leader: { result: undefined },
  health: { result: { live: false, ready: false, reasons: ["the machine crashed"] } },
};

/** A view keeps its last state. */
const VIEW_RULES: Rules<Extract<AnyHandle, AnyView>> = {
  get: "local",
  has: "local",
  range: "local",
  stalenessMs: "local",
  [Symbol.iterator]: "local",
  watchChanges: "stream",
};

const RULES: Rules<Exclude<AnyHandle, AnyView>> = {
  cache: "handle",
  channel: "handle",
  collection: "handle",
  distribute: "handle",
  distribution: "handle",
  election: "handle",
  namespace: "handle",
  queue: "handle",
  rateLimiter: "handle",
  schedule: "handle",
  semaphore: "handle",
  singleton: "handle",
  work: "handle",
  export: "stream",
  scanHistory: "stream",
  scan: "stream",
  snapshot: "stream",
  subscribe: "stream",
  watch: "stream",
  watchCommands: "stream",
  watchJob: "stream",
  watchLeader: "stream",
  watchMembers: "stream",
  watchQuery: "stream",
  [Symbol.asyncIterator]: "stream",
  abandon: "local",
  addOp: "local",
  deleteOp: "local",
  holdWork: "local",
  markWork: "local",
  key: "local",
  remainingMs: "local",
  setConcurrency: "local",
  stalenessMs: "local",
  throwIfLost: "local",
};

const SERVICES: Readonly<Record<NameOf<Services<AnyHandle>>, true>> = {
  admin: true,
  auth: true,
  cluster: true,
  inspect: true,
  leases: true,
  maintenance: true,
};

/** `isRoot` is true for the engine or remote client itself. */
export function findCrashRule(handle: object, isRoot: boolean, name: string | symbol): CrashRule | undefined {
  const tables = [isRoot ? ROOT_RULES : {}, "waitForRevision" in handle ? VIEW_RULES : RULES];
  return (tables.find((rules) => Object.hasOwn(rules, name)) as Record<typeof name, CrashRule> | undefined)?.[name];
}

/** Returns whether a property of this name holds a handle. */
export function isService(name: string | symbol): boolean {
  return Object.hasOwn(SERVICES, name);
}

/** Returns whether a promise has resolved with a handle, such as a lease, and not with plain data. */
export function isResolvedHandle(value: unknown): value is ResolvedHandle {
  return typeof value === "object" && value !== null && (Symbol.asyncDispose in value || "toRevision" in value);
}
