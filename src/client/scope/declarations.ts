/**
 * Lets a declaration of background work replace the earlier ones with the same identity. Hot reloading evaluates a module
 * again without closing what it started, so the old code would otherwise keep running.
 *
 * Comparing call sites would need no identity, but an edit moves them.
 */

export interface Declared {
  onReplaced(successor: this): void;
}

interface Generation {
  members: readonly Declared[];
  /** Whether a further declaration replaces these. It can join them only in the tick in which they were made. */
  isSealed: boolean;
}

/** Plain data, because several copies of the package share it. */
export type Declarations = Map<string, Generation>;

/**
 * Registers `work`, replacing earlier work with this identity, and returns a function that unregisters it. With `allowsSiblings`,
 * declarations made in the same tick coexist, because they cannot come from a reload.
 */
export function declare(declarations: Declarations, identity: string, work: Declared, allowsSiblings: boolean): () => void {
  const previous = declarations.get(identity);
  const generation: Generation =
    allowsSiblings && previous?.isSealed === false ? previous : { members: [], isSealed: !allowsSiblings };
  generation.members = generation.members.concat(work);
  if (generation !== previous) {
    declarations.set(identity, generation);
    if (allowsSiblings) void Promise.resolve().then(() => (generation.isSealed = true));
    for (const replaced of previous?.members ?? []) replaced.onReplaced(work);
  }
  return () => {
    generation.members = generation.members.filter((member) => member !== work);
    if (generation.members.length === 0 && declarations.get(identity) === generation) declarations.delete(identity);
  };
}

const REGISTRY = Symbol.for("d-engine.declarations");

/** Returns the declarations shared by all of this thread's clients that pass the same key. They last as long as the thread. */
export function sharedDeclarations(key: string): Declarations {
  const registry = ((globalThis as { [REGISTRY]?: Map<string, Declarations> })[REGISTRY] ??= new Map<string, Declarations>());
  if (!registry.has(key)) registry.set(key, new Map());
  return registry.get(key)!;
}
