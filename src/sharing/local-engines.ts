/**
 * What the engines of one thread have in common if they use the same data directory. It is a
 * global, because bundlers and hot reloading evaluate this module many times. Other versions of the
 * package use it too, so its shape may only grow.
 */
import type { Engine } from "../engine/engine.ts";
import type { Declarations } from "../client/scope/declarations.ts";
import type { NodeOptionValues } from "./node-options.ts";
import { assert } from "../core/assert.ts";

export interface LocalEngine {
  readonly engine: Engine;
  readonly options: NodeOptionValues;
  /** The engine then takes one more close(). */
  retain(): void;
}

export interface LocalEngines {
  readonly declarations: Declarations;
  /** Those that are not closing, oldest first. */
  readonly engines: Set<LocalEngine>;
  /** Number of engines that are opening, open or closing. */
  users: number;
}

const REGISTRY = Symbol.for("d-engine.localEngines");

/** `directory` must be a real path. Call `release` once, when the engine has closed or has failed to open. */
export function acquireLocalEngines(directory: string): { readonly local: LocalEngines; release(): void } {
  const registry = ((globalThis as { [REGISTRY]?: Map<string, LocalEngines> })[REGISTRY] ??= new Map<string, LocalEngines>());
  const local = registry.get(directory) ?? { declarations: new Map(), engines: new Set(), users: 0 };
  registry.set(directory, local);
  local.users++;
  const release = (): void => {
    assert(local.users > 0, "each engine releases its directory once");
    if (--local.users === 0) registry.delete(directory);
  };
  return { local, release };
}
