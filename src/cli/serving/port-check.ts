/**
 * Checks that the ports are free before the engine opens; otherwise a mistyped port would still
 * bootstrap a new cluster. If another process takes a port after the check, the real listen reports
 * it.
 */
import { createServer } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import { EngineError } from "../../errors.ts";
import { listenAt } from "../../host/node-listening.ts";
import { parsePlace, sharePort, type ListenPlace } from "../../server/listen-addresses.ts";
import { formatAddress, type Address } from "../../host/address.ts";
import type { NodeConfig } from "../config/node-config.ts";
import { EXIT, ExitError } from "../exit.ts";

const PORT_POLL_MS = 20;

/**
 * Waits up to `waitMs` for ports that are in use. Rejects with an ExitError naming the setting and
 * the address. Unix sockets are not checked, because a stale one is replaced.
 */
export async function checkPorts({ serve, metrics, engine }: NodeConfig, waitMs: number): Promise<void> {
  const until = performance.now() + waitMs;
  const asked: readonly (readonly [setting: string, places: readonly string[]])[] = [
    ["listen-client-urls", typeof serve.listen === "object" ? serve.listen : []],
    ["listen-metrics-urls", metrics],
    ["listen-peer-urls", engine.peer?.listen.split(",") ?? []],
  ];
  const taken = new Map<string, readonly [setting: string, place: ListenPlace]>();
  for (const [setting, texts] of asked) {
    for (const text of texts) {
      const place = parsePlace(text, false);
      if (place?.kind !== "tcp" || place.port === 0) continue;
      const shown = formatAddress(place);
      const [other, its] = taken.get(shown) ?? [];
      if (other === setting && setting === "listen-client-urls" && sharePort(place, its!)) continue;
      if (other !== undefined) throw new ExitError(EXIT.usage, `${setting}: ${shown} is already used by ${other}`);
      taken.set(shown, [setting, place]);
      // oxlint-disable-next-line no-await-in-loop -- the next one may be the same port at another address
      await tryPort(place, until).catch((error: unknown) => {
        throw listenFailure(error, setting, shown);
      });
    }
  }
}

/** Rejects with the listen error. Retries until `until` while the port is in use. */
async function tryPort(place: Address, until: number): Promise<void> {
  for (;;) {
    try {
      // oxlint-disable-next-line no-await-in-loop -- one try after the other
      const { servers } = await listenAt(createServer, place, { exclusive: true });
      // oxlint-disable-next-line no-await-in-loop -- the same
      await Promise.all(servers.map((server) => new Promise((resolve) => server.close(resolve))));
      return;
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code !== "EADDRINUSE" || performance.now() >= until) throw error;
    }
    // oxlint-disable-next-line no-await-in-loop -- the same
    await sleep(PORT_POLL_MS);
  }
}

/** Returns the error for a failed listen, naming the setting. */
export function listenFailure(error: unknown, setting: string, shown: string): ExitError {
  const { code, message } = error as NodeJS.ErrnoException;
  const reason = code === "EADDRINUSE" ? `${shown} is already in use by another process` : `${shown}: ${message}`;
  // The address is not local, or this user may not listen on it. Retrying won't help; the
  // configuration must change.
  const isSetting = code === "EADDRNOTAVAIL" || EngineError.is(error);
  return new ExitError(isSetting ? EXIT.usage : EXIT.refused, `${setting}: ${reason}`, { cause: error });
}
