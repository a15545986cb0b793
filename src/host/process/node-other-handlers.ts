/**
 * Lets the signal handlers of frameworks and libraries run beside ours (docs/decisions/176-stop-beside-other-handlers.md). They
 * announce that they have finished only by ending the process, so that is intercepted until everything has closed.
 */
import { bestEffort } from "../best-effort.ts";

type ExitStatus = NonNullable<typeof process.exitCode>;

/** How long the process may keep trying to end without an iteration of the event loop. */
const EXIT_SPIN_MS_MAX = 500;

/** Create it before any other listener of the signal runs, and only if the process is certain to exit. */
export class OtherHandlers {
  /** Resolves when the process would have ended without us, or at once if the signal has no other listener. */
  readonly finished: Promise<void>;
  isFinished = false;
  /** The status of the first intercepted process.exit(). */
  status: ExitStatus | undefined;
  /** The real process.exit(). */
  // oxlint-disable-next-line no-restricted-properties -- the application has opted in
  readonly exit: (status?: ExitStatus) => never = process.exit.bind(process);
  /** The time of the first attempt to end the process in this iteration of the event loop. */
  #attemptedAt: number | undefined;

  /** `onSpin` is called if a loop relies on the process to end, and so starves our own steps. It must exit. */
  constructor(signal: NodeJS.Signals, onSpin: () => void) {
    let resolve!: () => void;
    this.finished = new Promise((resolved) => (resolve = resolved));
    const finish = (): void => {
      this.isFinished = true;
      resolve();
    };
    const onAttempt = (): void => {
      finish();
      if (this.#isSpinning()) onSpin();
    };
    const signalNumber = process.getBuiltinModule("node:os").constants.signals[signal];
    const kill = process.kill.bind(process);
    Object.assign(process, {
      exit: (status?: ExitStatus): void => {
        this.status ??= status;
        onAttempt();
      },
      // NestJS removes its listener, and sends the signal again.
      kill: (pid: number, sent: string | number = "SIGTERM"): true => {
        const isRepeated = pid === process.pid && (sent === signal || sent === signalNumber);
        if (!isRepeated || hasOtherHandlers(signal)) return kill(pid, sent);
        onAttempt();
        return true;
      },
    });
    process.once("beforeExit", () => {
      setInterval(() => {}, 1_000); // Keeps the process alive for our own steps.
      finish();
    });
    if (!hasOtherHandlers(signal)) finish();
  }

  #isSpinning(): boolean {
    if (this.#attemptedAt === undefined) setImmediate(() => (this.#attemptedAt = undefined));
    this.#attemptedAt ??= performance.now();
    return performance.now() > this.#attemptedAt + EXIT_SPIN_MS_MAX;
  }
}

/** The package signal-exit, on which many tools depend, listens too, but does nothing while anyone else does. */
function hasOtherHandlers(signal: NodeJS.Signals): boolean {
  const emitters = [Reflect.get(globalThis, Symbol.for("signal-exit emitter")), Reflect.get(process, "__signal_exit_emitter__")];
  const passive = emitters.reduce((sum: number, emitter?: { readonly count?: number }) => sum + (emitter?.count ?? 0), 0);
  return process.listenerCount(signal) > 1 + passive;
}

/**
 * An HTTP server that closes waits for its connections, but keeps alive those that were busy at that moment. From now on,
 * they end after their response, whoever has closed the server.
 */
export function closeConnectionsAfterResponses(): void {
  const { subscribe } = process.getBuiltinModule("node:diagnostics_channel");
  subscribe("http.server.response.finish", (message) => {
    const { server } = message as { readonly server: { readonly listening: boolean; closeIdleConnections(): void } };
    if (!server.listening) setImmediate(() => bestEffort(() => server.closeIdleConnections()));
  });
}
