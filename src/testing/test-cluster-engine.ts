/**
 * Wraps an engine for the user of a test cluster. While the user awaits one of the engine's
 * promises or streams, the time driver advances virtual time. If the machine crashes, they all
 * reject, because an application on that machine would die too.
 */
import { rejectWithCallerStack } from "../host/caller-stack.ts";
import type { Client } from "../client/client.ts";
import type { Engine } from "../engine/engine.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { EngineError } from "../errors.ts";
import { WORK_CONTROL } from "../client/work-control.ts";
import type { TimeDriver } from "./simulated/time-driver.ts";

/** Parts of an engine whose methods are wrapped like the engine's own. */
const SERVICES: ReadonlySet<string | symbol> = new Set([
  "leases",
  "maintenance",
  "cluster",
  "auth",
  "inspect",
  "admin",
  "internalCalls",
  "webSessions",
]);
/** Lease and collection methods that return synchronously, even after a crash. */
const SYNC_METHODS: ReadonlySet<string | symbol> = new Set(["remainingMs", "throwIfLost", "abandon", "key", "deleteOp", "addOp"]);
/** View methods that also return synchronously after a crash, because a view keeps its last state. */
const VIEW_READS: ReadonlySet<string | symbol> = new Set(["get", "has", "range", "stalenessMs", Symbol.iterator]);
/** Methods that return a handle synchronously. They throw after a crash. */
const HANDLES: ReadonlySet<string | symbol> = new Set([
  "election",
  "semaphore",
  "singleton",
  "schedule",
  "distribute",
  "distribution",
  "collection",
  "namespace",
  "as",
  "queue",
  "rateLimiter",
  "channel",
  "work",
]);
/** An object with one of these methods is a stream or a handle, although it is not disposable. */
const HANDLE_METHODS = [
  Symbol.asyncIterator,
  "next",
  "campaign",
  "putOp",
  "addOp",
  "consume",
  "ownerOf",
  "withPermit",
  "publish",
];
/** The results of isLeader(), leader() and health() after the machine has crashed. */
const RESULTS_AFTER_CRASH: ReadonlyMap<string | symbol, unknown> = new Map<string, unknown>([
  ["isLeader", false],
  ["leader", undefined],
  ["health", { live: false, ready: false, reasons: ["the machine crashed"] }],
]);
/** Methods that return a stream. After a crash, reading from the stream rejects. */
const STREAMS: ReadonlySet<string | symbol> = new Set([
  ...["scan", "watch", "watchMembers", "watchState", "watchLeader", "watchChanges", "history", "export", "subscribe"],
  Symbol.asyncIterator,
]);

export interface DrivenEngine<C extends Client = Engine> {
  readonly engine: C;
  /** Rejects everything in flight, because the machine has crashed. */
  crash(): void;
}

/** Restores the promise chain that links an error to its caller, which the driver breaks. */
function rethrowToCaller(error: unknown): PromiseLike<never> {
  if (EngineError.is(error)) return rejectWithCallerStack(error);
  throw error;
}

export function createDrivenEngine<C extends Client>(target: C, driver: TimeDriver): DrivenEngine<C> {
  const rejects = new Set<(error: Error) => void>();
  let hasCrashed = false;
  const crashError = (): EngineError => new EngineError("CLOSED", "the machine crashed", {}, { mayHaveApplied: true });
  const onCrash = (reject: (error: Error) => void): (() => void) => {
    rejects.add(reject);
    return () => rejects.delete(reject);
  };
  const crashedStream = { next: () => Promise.reject(crashError()), [Symbol.asyncIterator]: (): unknown => crashedStream };
  const wrapResult = (result: unknown): unknown => {
    if (result === target) return proxy;
    if (typeof result !== "object" || result === null) return result;
    if ("then" in result) return driver.wait((result as Promise<unknown>).then(wrapHandle), onCrash).catch(rethrowToCaller);
    return HANDLE_METHODS.some((name) => name in result) ? wrap(result) : wrapHandle(result);
  };
  /** Wraps values that have methods of their own, for example a lease. */
  const wrapHandle = (value: unknown): unknown =>
    typeof value === "object" && value !== null && (Symbol.asyncDispose in value || "toRevision" in value) && value !== target
      ? wrap(value)
      : value;
  const wrap = <T extends object>(object: T): T =>
    new Proxy(object, {
      get: (_, name) => {
        const value: unknown = Reflect.get(object, name, object);
        if (typeof value !== "function") return SERVICES.has(name) || name === WORK_CONTROL ? wrap(value as object) : value;
        if (SYNC_METHODS.has(name) || ("stalenessMs" in object && VIEW_READS.has(name))) return value.bind(object) as unknown;
        return (...parameters: readonly unknown[]): unknown => {
          if (hasCrashed) {
            if (RESULTS_AFTER_CRASH.has(name)) return RESULTS_AFTER_CRASH.get(name);
            if (HANDLES.has(name)) throw crashError();
            if (name === "ref" || name === "unref") return proxy;
            if (name === "close" || name === "closeWork" || name === Symbol.asyncDispose) return Promise.resolve();
            return STREAMS.has(name) ? crashedStream : Promise.reject(crashError());
          }
          return wrapResult(Reflect.apply(value, object, parameters));
        };
      },
    });
  const proxy = wrap(target);
  return {
    engine: proxy,
    crash: () => {
      hasCrashed = true;
      for (const reject of [...rejects]) reject(crashError());
      // Tasks and handlers run in the test's own process, so only their signals can stop them.
      void internalsOf(target as Client as Engine)?.scope.close({ graceMs: 0 });
    },
  };
}
