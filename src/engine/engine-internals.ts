/**
 * Internals of an in-process engine, for this package's servers, which work directly with packed
 * commands and responses. Not public API.
 */
import type { EnginePort } from "../member/engine-port.ts";
import type { CertificateManager } from "./certificates/certificate-manager.ts";
import type { ClientAddresses } from "./client-addresses.ts";
import type { Engine } from "./engine.ts";
import type { Scope } from "../client/scope/scope.ts";
import type { AuthCache } from "./auth/auth-cache.ts";
import type { EngineSettings } from "../options/resolve-options.ts";
import type { ClientCore } from "../client/client-core.ts";
import type { ScrapedMetrics } from "./feature-metrics.ts";

export interface EngineInternals extends Pick<ClientCore, "context" | "status" | "reads" | "watches" | "heldLeases"> {
  readonly settings: EngineSettings;
  /** Authorizes users' calls on this thread. */
  readonly authCache: AuthCache;
  /** Owns the engine's locks, tasks and similar resources. */
  readonly scope: Scope;
  /** The addresses at which this member serves clients. */
  readonly addresses: ClientAddresses;
  /** The certificates presented to peers and clients. */
  readonly certificates: CertificateManager;
  readonly port: EnginePort;
  /** Called when close() has finished, even if it rejects. */
  onClosed?: () => void;
  /** Returns the text of Engine.metrics() in two parts. Never rejects. */
  readonly scrape: () => Promise<ScrapedMetrics>;
}

const internals = new WeakMap<Engine, EngineInternals>();

/** Called once by the engine. */
export function exposeInternals(engine: Engine, parts: EngineInternals): void {
  internals.set(engine, parts);
}

/** Returns undefined unless `engine` is an embedded engine from this copy of the package. */
export function internalsOf(engine: Engine): EngineInternals | undefined {
  return internals.get(engine);
}
