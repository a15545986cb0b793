/**
 * Checks that the ports are free before the engine opens; otherwise a mistyped port would still
 * bootstrap a new cluster. If another process takes a port after the check, the real listen reports
 * it.
 */
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "../../errors.ts";
import { listenAt } from "../../host/network/node-listener.ts";
import { parseListenAddress, sharePort, type ListenAddress } from "../../server/listen-addresses.ts";
import { formatAddress, type Address } from "../../host/network/address.ts";
import type { NodeConfig } from "../config/node-config.ts";
import { EXIT, ExitError, usageError, errnoOf } from "../exit.ts";
import { PORT_POLL_MS } from "../limits.ts";

/**
 * Waits up to `waitMs` for ports that are in use. Rejects with an ExitError naming the setting and
 * the address. Unix sockets are not checked, because a stale one is replaced.
 */
export async function checkPorts({ serve, metrics, engine }: NodeConfig, waitMs: number): Promise<void> {
  const deadline = performance.now() + waitMs;
  const listeners = {
    "listen-client-urls": typeof serve.listen === "object" ? serve.listen : [],
    "listen-metrics-urls": metrics,
    "peer-listen": engine.peer?.listen ? engine.peer.listen.split(",") : [],
  };
  const claimed = new Map<string, readonly [setting: string, endpoint: ListenAddress]>();
  for (const [setting, texts] of Object.entries(listeners)) {
    for (const text of texts) {
      const endpoint = parseListenAddress(text, false);
      if (endpoint?.kind !== "tcp" || endpoint.port === 0) continue;
      const address = formatAddress(endpoint);
      const [otherSetting, otherEndpoint] = claimed.get(address) ?? [];
      if (otherSetting === setting && setting === "listen-client-urls" && sharePort(endpoint, otherEndpoint!)) continue;
      if (otherSetting !== undefined) throw usageError(`${setting}: ${address} is already used by ${otherSetting}`);
      claimed.set(address, [setting, endpoint]);
      // One at a time, because the next listener may use the same port on another address.
      await tryPort(endpoint, deadline).catch((error: unknown) => {
        throw listenFailure(error, setting, address);
      });
    }
  }
}

/** Rejects with the listen error. Retries until `deadline` while the port is in use. */
async function tryPort(endpoint: Address, deadline: number): Promise<void> {
  try {
    const { servers } = await listenAt(createServer, endpoint, { exclusive: true });
    await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
  } catch (error) {
    if (errnoOf(error) !== "EADDRINUSE" || performance.now() >= deadline) throw error;
    await sleep(PORT_POLL_MS);
    await tryPort(endpoint, deadline);
  }
}

/** Returns the error for a failed listen, naming the setting. */
export function listenFailure(error: unknown, setting: string, address: string): ExitError {
  const { code, message } = error as NodeJS.ErrnoException;
  const reason = code === "EADDRINUSE" ? `${address} is already in use by another process` : `${address}: ${message}`;
  // The address is not local, or this user may not listen on it. Retrying won't help; the
  // configuration must change.
  const isConfigError = code === "EADDRNOTAVAIL" || EngineError.is(error);
  return new ExitError(isConfigError ? EXIT.usage : EXIT.rejected, `${setting}: ${reason}`, { cause: error });
}
