/**
 * The parts behind an engine of this process. Front ends in this package use them, because they
 * speak packed commands and answers. They are not public. Users have the methods of the engine.
 */
import type { NodePort } from "../../node/context/boundary.ts";
import type { EngineContext } from "../calls/call-context.ts";
import type { Certificates } from "../certificates/certificates.ts";
import type { ClientAddresses } from "./client-addresses.ts";
import type { Engine } from "../engine.ts";
import type { EngineStatus } from "../cluster/state-and-members.ts";
import type { LocalReads } from "../data/reads.ts";
import type { Scope } from "../recipes/scope.ts";
import type { LocalWatches } from "../watches/watches.ts";
import type { Gate } from "../auth/gate.ts";
import type { HeldLeases } from "../leases/held-leases.ts";

export { CALL_TIME_BUCKETS_MS, callTimeBucket, type CallTimes } from "../../core/time-histogram.ts";

/** The parts of an embedded engine. */
export interface EngineInternals {
  readonly context: EngineContext;
  readonly status: EngineStatus;
  readonly reads: LocalReads;
  readonly watches: LocalWatches;
  readonly heldLeases: HeldLeases;
  /** It judges the calls of users in this thread. */
  readonly gate: Gate;
  /** Its locks, jobs and the like. */
  readonly scope: Scope;
  /** The addresses at which front ends serve clients of this member. */
  readonly addresses: ClientAddresses;
  /** The certificates that the engine shows to members, and its servers to clients. */
  readonly certificates: Certificates;
  /**
   * Makes a port for one more thread (attached-engine.ts). It is undefined if the node has no
   * thread of its own.
   */
  readonly attach: NodePort["attach"];
}

const internals = new WeakMap<Engine, EngineInternals>();

/** The engine calls this once. */
export function exposeInternals(engine: Engine, parts: EngineInternals): void {
  internals.set(engine, parts);
}

/** Returns undefined for anything that is not an embedded engine of this copy of the package. */
export function internalsOf(engine: Engine): EngineInternals | undefined {
  return internals.get(engine);
}
