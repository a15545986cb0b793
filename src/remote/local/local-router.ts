/** Routes calls to whichever process currently runs the node of a data directory. */
import type { Clock } from "../../host/time/clock.ts";
import { noEndpointError } from "../routing/member-connection.ts";
import { Router, type RouterListener, type RouterOptions } from "../routing/router.ts";
import { openProcessConnection, type ProcessConnection, type ProcessConnectionOptions } from "./process-connection.ts";
import { LOCAL_RECONNECT_MS_MIN, LOCAL_RECONNECT_MS_MAX } from "../limits.ts";

export interface ReconnectOptions extends ProcessConnectionOptions {
  readonly clock: Clock;
  /** Called whenever no node listens. Throws to end the wait. */
  readonly check?: () => void;
  /** Called after `check`. Resolves with true if it has started a node. */
  readonly takeOver?: (() => Promise<boolean>) | undefined;
  /** Minimum delay before each call of `takeOver`. Default: 0. */
  readonly takeOverIntervalMs?: number;
}

/** Waits until a node accepts a connection. Rejects like openProcessConnection() and `takeOver`, or when the signal aborts. */
export async function reconnectToNode(options: ReconnectOptions): Promise<ProcessConnection> {
  const { clock, signal, takeOver, takeOverIntervalMs = 0 } = options;
  const startedAt = clock.now();
  let attemptedAt = startedAt;
  for (;;) {
    const connection = await openProcessConnection(options);
    if (connection !== undefined) return connection;
    if (signal.aborted) throw noEndpointError("the engine is closed");
    options.check?.();
    if (clock.now() - attemptedAt >= takeOverIntervalMs) {
      if ((await takeOver?.()) === true) continue;
      attemptedAt = clock.now();
    }
    // Polling adds at most a twentieth to a long wait.
    const delayMs = Math.min(Math.max(LOCAL_RECONNECT_MS_MIN, (clock.now() - startedAt) / 20), LOCAL_RECONNECT_MS_MAX);
    await new Promise<void>((resolve) => clock.setTimer(delayMs, resolve));
  }
}

/** `connect` is called once at the start, and again whenever its connection has ended or it has failed. */
export function createLocalRouter(
  { clock, random, patienceMs }: Pick<RouterOptions, "clock" | "random" | "patienceMs">,
  connect: () => Promise<ProcessConnection>,
  listener: RouterListener,
): Router {
  let current: ProcessConnection | undefined;
  const addresses = {
    // There is no better member to look for, even while this one has no leader.
    get all(): readonly string[] {
      return current?.isEnded === false ? [] : ["data directory"];
    },
    isConfigured: () => true,
    setDiscovered: () => {},
    getLeaderAddresses: () => [],
  };
  const dial = async (): Promise<ProcessConnection> => {
    const connection = await connect();
    // A restarted node passes through states that the caller has already seen, which would look like a restore.
    if (current !== undefined) await waitUntilCaughtUp(connection);
    current = connection;
    return current;
  };
  const never = Number.POSITIVE_INFINITY;
  const options = { clock, random, dial, addresses, pingTimeoutMs: never, connectTimeoutMs: never, log: () => {} };
  return new Router({ ...options, patienceMs, isTrusted: true }, listener);
}

function waitUntilCaughtUp(connection: ProcessConnection): Promise<void> {
  return new Promise((resolve, reject) => {
    const check = (): void => void (connection.status.hasCaughtUp === true && resolve());
    connection.listen({ onResponse: check, onEnd: reject });
    check();
  });
}
