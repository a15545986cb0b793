/**
 * The changes that a state can undergo. A commit and the loading of a snapshot apply them with the same code, so a process
 * that loads a delta ends up with the state of the one that wrote it.
 */
import { kindOfValue, type ValueKind } from "./machine-values.ts";

/** Each has a target, a key and a value. The numbers are stored in snapshots. */
export const Change = {
  /** Makes the value the whole state. It has no target. */
  ROOT: 0,
  /** Sets a property, an element or an entry, or adds the key to a set. */
  SET: 1,
  DELETE: 2,
  /** Removes `value` elements of an array, from the index `key` on. */
  REMOVE: 3,
  /** Inserts the list `value` into an array, at the index `key`. */
  INSERT: 4,
  /** Sets the length of an array to `key`. */
  LENGTH: 5,
  /** Overwrites a date, or bytes from the offset `key` on. */
  FILL: 6,
} as const;

export type Change = (typeof Change)[keyof typeof Change];

type Collection = Map<unknown, unknown> | Set<unknown>;

/** Spreading more arguments than this could overflow the stack. */
const SPREAD_MAX = 8_192;

/** Applies any change but ROOT and FILL. */
export function applyChange(
  target: object,
  change: Change,
  key: unknown,
  value: unknown,
  kind: ValueKind = kindOfValue(target),
): void {
  if (change === Change.SET) {
    if (kind === "map" || kind === "set") setEntry(target as Collection, kind, key, value);
    else (target as Record<string, unknown>)[key as string] = value;
  } else if (change === Change.DELETE) {
    if (kind === "map" || kind === "set") (target as Set<unknown>).delete(key);
    else Reflect.deleteProperty(target, key as string);
  } else if (change === Change.REMOVE) (target as unknown[]).splice(key as number, value as number);
  else if (change === Change.INSERT) insertElements(target as unknown[], key as number, value as unknown[]);
  else (target as unknown[]).length = key as number;
}

/** V8 counts deleted entries toward a collection's maximum size, and reuses their space only if they are half of it. */
function setEntry(target: Collection, kind: "map" | "set", key: unknown, value: unknown): void {
  try {
    putEntry(target, kind, key, value);
  } catch {
    const [keys, values] = [
      [...target.keys(), key],
      [...target.values(), value],
    ];
    target.clear();
    keys.forEach((each, at) => putEntry(target, kind, each, values[at]));
  }
}

function putEntry(target: Collection, kind: "map" | "set", key: unknown, value: unknown): void {
  if (kind === "map") (target as Map<unknown, unknown>).set(key, value);
  else (target as Set<unknown>).add(key);
}

/** Keeps the holes of `elements`. */
export function insertElements(target: unknown[], start: number, elements: readonly unknown[]): void {
  for (let at = 0; at < elements.length; at += SPREAD_MAX) target.splice(start + at, 0, ...elements.slice(at, at + SPREAD_MAX));
  for (let at = 0; at < elements.length; at++) if (!(at in elements)) Reflect.deleteProperty(target, start + at);
}
