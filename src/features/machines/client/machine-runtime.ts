/** What the parts of one open machine share: its code, its log, its lifetime, and the reporting of errors. */
import type { Client } from "../../../client/client.ts";
import { invokeCallback, isOutage } from "../../../client/scope/feature-errors.ts";
import type { FeatureHost, Scope } from "../../../client/scope/scope.ts";
import { FailureLog } from "../../../client/supervision/failure-log.ts";
import { EngineError } from "../../../errors.ts";
import { Cancellation } from "../../../host/async/cancellation.ts";
import { isInExitHandler } from "../../../host/process/node-exit.ts";
import { nextBackoff } from "../../../host/time/backoff.ts";
import type { MachineOptions } from "../api.ts";
import { MACHINE_BACKOFF_MS_MAX, MACHINE_BACKOFF_MS_MIN, MACHINE_SLICE_MS } from "../limits.ts";
import { MachineKeys } from "../format.ts";
import { MachineLog } from "./machine-log.ts";
import type { MachineCode } from "./machine-rules.ts";
import type { Steps } from "./encodable-state.ts";
import { MachineWaits } from "./machine-waits.ts";

/** Retrying cannot help with these. */
const FATAL_CODES: ReadonlySet<string> = new Set([
  "CLOSED",
  "CORRUPT",
  "INCOMPATIBLE",
  "NOT_FOUND",
  "PERMISSION_DENIED",
  "UNAUTHENTICATED",
  "UNAVAILABLE",
]);

type MachineCount = "commands" | "failures" | "snapshots" | "divergences" | "loads" | "timers" | "fenced" | "remoteCalls";

export class MachineRuntime {
  readonly code: MachineCode;
  readonly host: FeatureHost;
  readonly log: MachineLog;
  readonly waits: MachineWaits;
  /** Its reason is the error of all later calls. */
  readonly stopped: Cancellation = new Cancellation();
  /** For the metrics. */
  readonly counts: Record<MachineCount, number> = {
    commands: 0,
    failures: 0,
    snapshots: 0,
    divergences: 0,
    loads: 0,
    timers: 0,
    fenced: 0,
    remoteCalls: 0,
  };
  /** For the channels and queues under the machine's prefix. */
  readonly namespace: Pick<Client, "channel" | "queue">;
  readonly #onError: MachineOptions["onError"];
  readonly #failureLog: FailureLog;

  constructor(scope: Scope, code: MachineCode, onError: MachineOptions["onError"]) {
    const { host, namespace } = scope;
    this.code = code;
    this.host = host;
    this.log = new MachineLog(scope, new MachineKeys(namespace, code.name));
    this.namespace = (scope.rootClient as Client).namespace(this.log.keys.prefix);
    this.waits = new MachineWaits(code.name, host.clock);
    this.#onError = onError;
    this.#failureLog = new FailureLog(host.clock, host.log);
  }

  /** Repeats `step` until the machine stops, backing off while it fails. Only an essential one can stop it. Never rejects. */
  async repeat(
    step: () => Promise<void>,
    { isEssential }: { readonly isEssential: boolean } = { isEssential: true },
  ): Promise<void> {
    for (let backoffMs = 0; !this.stopped.isCancelled();) {
      try {
        await step();
        backoffMs = 0;
      } catch (error) {
        if (this.stopped.isCancelled()) return;
        const isTransient = isOutage(error) || EngineError.is(error, "COMPACTED") || EngineError.is(error, "LOST");
        const isFatal = !isTransient && EngineError.is(error) && FATAL_CODES.has(error.code);
        if (isFatal && isEssential) return this.stopped.cancel(() => error);
        // The essential work meets the same fatal errors, except for a lack of permission to write.
        if (!isTransient && (!isFatal || error.code === "PERMISSION_DENIED")) this.report(error);
        backoffMs = nextBackoff(isTransient ? 0 : backoffMs, MACHINE_BACKOFF_MS_MIN, MACHINE_BACKOFF_MS_MAX);
        await this.stopped.sleep(this.host.clock, backoffMs);
      }
    }
  }

  /** Runs the steps to their end, and yields to the event loop in between. Rejects once the machine has stopped. */
  async runSliced<T>(steps: Steps<T>): Promise<T> {
    const { clock } = this.host;
    for (;;) {
      this.stopped.throwIfCancelled();
      const endAt = clock.now() + MACHINE_SLICE_MS;
      let step = steps.next();
      while (step.done !== true && clock.now() < endAt) step = steps.next();
      if (step.done === true) return step.value;
      await this.nextIteration();
    }
  }

  /** Resolves in the next iteration of the event loop. */
  nextIteration(): Promise<void> {
    return new Promise((resolve) => this.host.clock.defer(resolve));
  }

  /** Never throws. */
  report(error: unknown): void {
    if (isInExitHandler()) return;
    const context = { kind: "machine", name: this.code.name } as const;
    const write = (): void => this.#failureLog.write(error, context);
    const onError = this.#onError;
    if (onError === undefined) write();
    else invokeCallback(() => onError(error, context), write);
  }

  /** `event` must start with a verb. */
  warn(event: string): void {
    this.#failureLog.warn(event, { kind: "machine", name: this.code.name });
  }
}
