/**
 * Wraps an engine for the user of a test cluster. While the user awaits one of the engine's
 * promises or streams, the time driver advances virtual time. If the machine crashes, they all
 * reject, because an application on that machine would die too.
 */
import { rejectWithCallerStack } from "../host/async/caller-stack.ts";
import type { Client } from "../client/client.ts";
import type { Engine } from "../engine/engine.ts";
import { internalsOf } from "../engine/engine-internals.ts";
import { EngineError } from "../errors.ts";
import { WORK_CONTROL } from "../client/work-control.ts";
import type { TimeDriver } from "./simulated/time-driver.ts";
import { isResolvedHandle, isService, findCrashRule, type StreamMethod, type CrashRule } from "./crash-rules.ts";
import { scopeOf, type Scope } from "../client/scope/scope.ts";

/** The path from a client to the calls of a session store, which no public type describes. */
const INTERNAL_SERVICES: ReadonlySet<string | symbol> = new Set([WORK_CONTROL, "internalCalls"]);
/** These succeed after a crash, which has left nothing to close. */
const CLOSING_METHODS: ReadonlySet<string | symbol> = new Set<keyof (Client & Scope)>([
  "awaitClose",
  "close",
  "closeWork",
  Symbol.asyncDispose,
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
  scopeOf(target).host.checksEveryCommand = true;
  const rejects = new Set<(error: Error) => void>();
  let hasCrashed = false;
  const crashError = (): EngineError => new EngineError("CLOSED", "the machine crashed", {}, { mayHaveApplied: true });
  const onCrash = (reject: (error: Error) => void): (() => void) => {
    rejects.add(reject);
    return () => rejects.delete(reject);
  };
  const fail = (): Promise<never> => Promise.reject(crashError());
  const succeed = (): Promise<void> => Promise.resolve();
  const crashedStream: Readonly<Record<StreamMethod, () => unknown>> = {
    next: fail,
    return: fail,
    throw: fail,
    ready: fail,
    requestProgress: fail,
    close: succeed,
    [Symbol.asyncDispose]: succeed,
    [Symbol.asyncIterator]: () => crashedStream,
  };
  const afterCrash = (name: string | symbol, rule: CrashRule | undefined): unknown => {
    if (typeof rule === "object") return rule.result;
    if (rule === "handle") throw crashError();
    if (rule !== undefined) return rule === "self" ? proxy : crashedStream;
    return CLOSING_METHODS.has(name) ? succeed() : fail();
  };
  const wrapHandle = (value: unknown): unknown => (isResolvedHandle(value) && value !== target ? wrap(value) : value);
  const wrapResult = (result: unknown, rule: CrashRule | undefined): unknown => {
    if (result === target) return proxy;
    if (typeof result !== "object" || result === null) return result;
    if ("then" in result) return driver.wait((result as Promise<unknown>).then(wrapHandle), onCrash).catch(rethrowToCaller);
    return rule === "stream" || rule === "handle" || Symbol.asyncIterator in result ? wrap(result) : wrapHandle(result);
  };
  const wrap = <T extends object>(object: T): T =>
    new Proxy(object, {
      get: (_, name) => {
        const value: unknown = Reflect.get(object, name, object);
        if (typeof value !== "function") return isService(name) || INTERNAL_SERVICES.has(name) ? wrap(value as object) : value;
        const rule = findCrashRule(object, object === (target as object), name);
        if (rule === "local") return value.bind(object) as unknown;
        return (...parameters: readonly unknown[]): unknown =>
          hasCrashed ? afterCrash(name, rule) : wrapResult(Reflect.apply(value, object, parameters), rule);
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
