/**
 * Attaches another thread to an engine that this process has already opened. The thread gets the
 * same kind of client, with its own port to the same node. Its calls, watches and leases are its
 * own and end with it. Closing it affects neither the node nor other threads, and it closes when
 * the node stops.
 *
 * Not public API; used by this package's server threads.
 */
// oxlint-disable-next-line no-restricted-imports -- type-only import
import type { MessagePort } from "node:worker_threads";
import { EngineError } from "../errors.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { openAttachedPort } from "../node/threads/attached-port.ts";
import { attachAuditLog } from "./audit/audit-writer.ts";
import type { Engine } from "./engine.ts";
import { internalsOf } from "./engine-internals.ts";
import type { EngineSettings } from "../options/resolve-options.ts";
import { openEmbeddedEngine } from "./embedded-engine.ts";

/** The handle that another thread passes to attachEngine: plain data plus ports that must be transferred. */
export interface EngineHandle {
  readonly port: MessagePort;
  readonly settings: Omit<EngineSettings, "log" | "peerCertificate">;
}

/** Other threads cannot attach if the node runs inline, or if the engine is itself attached. */
export function canAttach(engine: Engine): boolean {
  return internalsOf(engine)?.port.attach !== undefined;
}

/** Creates a handle for one other thread. Throws UNSUPPORTED if canAttach() is false, or CLOSED. */
export function createEngineHandle(engine: Engine): EngineHandle {
  const internals = internalsOf(engine);
  if (internals?.port.attach === undefined) {
    const message = "cannot attach another thread: the engine's node does not run on its own thread";
    throw new EngineError("UNSUPPORTED", message, { feature: "attach", server: "engine" });
  }
  if (internals.context.isClosed) throw new EngineError("CLOSED", "engine is closed", {});
  // Functions cannot cross threads, so only the thread that opened the node logs its messages,
  // reloads its certificates and warns about its port.
  const {
    log: _,
    peerCertificate: _certificate,
    peerAdmission: _admission,
    localWork: _work,
    logsStatus: _logs,
    ...settings
  } = internals.settings;
  const { audit, rateLimiter } = internals.authCache;
  const meterMemory = rateLimiter.meters.memory;
  return { port: internals.port.attach(), settings: { ...settings, meterMemory, audit: audit && attachAuditLog(audit) } };
}

export function getHandleTransferList({ port, settings }: EngineHandle): MessagePort[] {
  return settings.audit?.link === undefined ? [port] : [port, settings.audit.link.port];
}

/**
 * Opens the engine on the other thread. Rejects with OVERLOADED if 64 threads are already attached,
 * and with CLOSED or UNAVAILABLE if the node stops or has failed.
 */
export function attachEngine({ port, settings }: EngineHandle): Promise<Engine> {
  const attached = { ...settings, log: undefined, peerCertificate: undefined };
  return openEmbeddedEngine(openAttachedPort(port), createNodeClock(), attached);
}
