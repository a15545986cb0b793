/** Races staggered connection attempts to several addresses, and keeps the first acceptable connection. */
import { EngineError, messageOf } from "../../errors.ts";
import type { Clock, Timer } from "../../host/time/clock.ts";
import { noEndpointError, type Dial, type MemberConnection, type DialOptions } from "./member-connection.ts";

/**
 * Delay before the next address is dialed in parallel, so that a hung endpoint does not hold up the
 * others. It shrinks so that all are dialed within an eighth of the timeout.
 */
const DIAL_STAGGER_MS = 100;

export interface RaceOptions extends Omit<DialOptions, "signal"> {
  readonly clock: Clock;
  readonly dial: Dial;
  readonly addresses: readonly string[];
  /** Returns why a connection is unacceptable, or undefined. */
  validate(connection: MemberConnection, address: string): string | undefined;
  onWon(connection: MemberConnection, address: string): void;
  /** Called when every address has failed. The error lists the reason for each. */
  onFailed(error: EngineError, failures: readonly unknown[]): void;
}

/** Starts immediately and calls back asynchronously, unless it is canceled first. Requires at least one address. */
export function raceConnections(options: RaceOptions): Pick<Timer, "cancel"> {
  const { clock, dial, addresses, seenRevision, timeoutMs } = options;
  const undialed = [...addresses];
  /** Attempts in flight, each with its timeout. */
  const attempts = new Map<AbortController, Timer>();
  const reasons: string[] = [];
  const failures: unknown[] = [];
  let authError: EngineError | undefined;
  let staggerTimer: Timer | undefined;

  /** Returns false if the attempt had already finished. */
  function finish(attempt: AbortController): boolean {
    attempts.get(attempt)?.cancel();
    return attempts.delete(attempt);
  }

  function cancel(): void {
    staggerTimer?.cancel();
    for (const attempt of [...attempts.keys()]) if (finish(attempt)) attempt.abort();
  }

  function dialNext(): void {
    staggerTimer?.cancel();
    const address = undialed.shift();
    if (address === undefined) return;
    staggerTimer = clock.setTimer(Math.min(DIAL_STAGGER_MS, timeoutMs / 8 / addresses.length), dialNext);
    const attempt = new AbortController();
    const fail = (error: unknown): void => {
      if (!finish(attempt)) return;
      attempt.abort();
      onFailed(address, error);
    };
    const timer = clock.setTimer(timeoutMs, () =>
      fail(new EngineError("TIMEOUT", `no response within ${timeoutMs} ms`, { timeoutMs, waitedFor: "connection" })),
    );
    attempts.set(attempt, timer);
    dial(address, { seenRevision, timeoutMs, signal: attempt.signal }).then((connection) => {
      if (!finish(attempt)) return connection.close();
      const problem = options.validate(connection, address);
      if (problem !== undefined) {
        connection.close();
        return onFailed(address, problem);
      }
      cancel();
      options.onWon(connection, address);
    }, fail);
  }

  function onFailed(address: string, error: unknown): void {
    if (EngineError.is(error, "UNAUTHENTICATED")) authError = error;
    failures.push(error);
    reasons.push(`${address}: ${messageOf(error)}`);
    dialNext();
    if (attempts.size === 0)
      options.onFailed(authError ?? noEndpointError(`no endpoint is available (${reasons.join("; ")})`), failures);
  }

  dialNext();
  return { cancel };
}
