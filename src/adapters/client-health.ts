/** Readiness of any kind of client, for the health checks of frameworks. */
import { messageOf } from "../errors.ts";
import type { Client } from "../client/client.ts";
import { workControlOf } from "../client/work-control.ts";
import type { Engine } from "../engine/engine.ts";

/** Timeout for the health check of a remote client. It is below the default timeout of a Kubernetes probe. */
const HEALTH_CHECK_TIMEOUT_MS = 900;

export interface ClientHealth {
  readonly ready: boolean;
  /** Why the client is not ready, and problems that leave it ready, such as a full store. */
  readonly reasons: readonly string[];
}

/**
 * Checks readiness. An embedded engine reports it locally; any other client is probed with a call
 * that requires a quorum but no permission. Never rejects.
 */
export async function checkClientHealth(client: Client): Promise<ClientHealth> {
  try {
    if ("health" in client) {
      const { ready, reasons } = (client as Engine).health();
      return { ready, reasons };
    }
    if (workControlOf(client).signals?.isStopping === true) return { ready: false, reasons: ["shutting down"] };
    await client.listMembers({ timeoutMs: HEALTH_CHECK_TIMEOUT_MS });
    return { ready: true, reasons: [] };
  } catch (error) {
    return { ready: false, reasons: [messageOf(error)] };
  }
}
