/**
 * An engine in a second thread of the process that has already opened it. It is the same client,
 * with its own boundary to the same node. Its calls, watches and leases are its own, and end with
 * it. Closing it does not affect the node or other threads. When the node ends, it ends too.
 *
 * It is not public. The front ends of this package use it.
 */
// oxlint-disable-next-line no-restricted-imports -- a type alone
import type { MessagePort } from "node:worker_threads";
import { EngineError } from "../../errors.ts";
import { createNodeClock } from "../../host/node-clock.ts";
import { openAttachedPort } from "../../node/threads/attached-port.ts";
import { linkAuditLog } from "../audit/audit-writer.ts";
import type { Engine } from "../engine.ts";
import { internalsOf } from "./engine-internals.ts";
import type { EngineSettings } from "../options/engine-options.ts";
import { openLocalEngine } from "./local-engine.ts";

/**
 * Another thread passes this handle to attachEngine. It has plain data, and ports that must be
 * transferred.
 */
export interface EngineHandle {
  readonly port: MessagePort;
  readonly settings: Omit<EngineSettings, "log" | "linkCertificate">;
}

/**
 * Says whether other threads can share this engine. They cannot if its node runs in the thread
 * that opened it, or if the engine is itself attached.
 */
export function canAttach(engine: Engine): boolean {
  return internalsOf(engine)?.attach !== undefined;
}

/** Makes a handle for one other thread. Throws UNSUPPORTED if canAttach() is false, and CLOSED. */
export function createEngineHandle(engine: Engine): EngineHandle {
  const internals = internalsOf(engine);
  if (internals?.attach === undefined) {
    throw new EngineError("UNSUPPORTED", "only an engine whose node has a thread of its own can be had by other threads", {
      feature: "attach",
      server: "engine",
    });
  }
  if (internals.context.ended) throw new EngineError("CLOSED", "the engine is closed", {});
  // Functions cannot be sent to another thread. So only the thread that opened the node logs its
  // messages, renews its certificates and warns of its port.
  const { log: _, linkCertificate: _certificate, peerAdmission: _admission, ...settings } = internals.context.settings;
  const { audit } = internals.context;
  const meterMemory = internals.gate.throttle.meters.memory;
  return { port: internals.attach(), settings: { ...settings, meterMemory, audit: audit && linkAuditLog(audit) } };
}

/** Returns the ports of a handle, for the list of what is transferred. */
export function portsOf({ port, settings }: EngineHandle): MessagePort[] {
  return settings.audit?.link === undefined ? [port] : [port, settings.audit.link.port];
}

/**
 * Opens the engine in the other thread. Rejects with OVERLOADED if 64 threads share it already,
 * and with CLOSED or UNAVAILABLE if the node ends or has failed.
 */
export function attachEngine({ port, settings }: EngineHandle): Promise<Engine> {
  return openLocalEngine(openAttachedPort(port), createNodeClock(), { ...settings, log: undefined, linkCertificate: undefined });
}
