/**
 * What the default encoding knows about each object of a state. An object has the same ID in every process, so any of them can
 * store a delta on top of another's snapshot, whichever objects are shared.
 */
import { kindOfValue } from "./machine-values.ts";
import { applyChange, Change } from "./state-changes.ts";

/** Listing more keys than this at once would block the event loop noticeably. */
const LISTED_KEYS_MAX = 1_024;

/** An object with at most this many properties, all of them primitives, is handled as a whole. */
export const FLAT_KEYS_MAX = 16;

// oxlint-disable-next-line typescript/no-extraneous-class -- returning another object makes a subclass add its fields to that
class Adopter {
  constructor(object: object) {
    return object;
  }
}

/** Private fields are invisible to the application. A WeakMap of a million objects would stall the garbage collector. */
export class Tracked extends Adopter {
  readonly #id: number;
  /** The number of properties of a plain object. */
  #size = 0;
  /** For the encoder, which must visit each object once. */
  #visit = 0;
  /** For a journal, where it has last listed the object. That saves it a map. */
  #slot = 0;

  private constructor(object: object, id: number) {
    super(object);
    this.#id = id;
  }

  /** `keys` are those of a plain object that already has properties. */
  static add(object: object, id: number, keys?: string[]): void {
    const tracked = new Tracked(object, id);
    if (keys === undefined) return;
    tracked.#size = keys.length;
    if (keys.length > LISTED_KEYS_MAX) KEY_HISTORIES.set(object, keys);
  }

  /** Returns 0 for an object that is not tracked. */
  static idOf(object: object): number {
    return #id in object ? object.#id : 0;
  }

  /** Returns infinity for an object that is not tracked. */
  static sizeOf(object: object): number {
    return #size in object ? object.#size : Number.POSITIVE_INFINITY;
  }

  static visitOf(object: object): number {
    return (object as Tracked).#visit;
  }

  static setVisit(object: object, visit: number): void {
    (object as Tracked).#visit = visit;
  }

  /** Returns -1 for an object that is not tracked. */
  static slotOf(object: object): number {
    return #slot in object ? object.#slot : -1;
  }

  static setSlot(object: object, slot: number): void {
    (object as Tracked).#slot = slot;
  }

  /** Like applyChange(), and keeps the size and the key history up to date. */
  static change(target: object, change: Change, key: unknown, value: unknown): void {
    const isAdded = change === Change.SET;
    const kind = kindOfValue(target);
    const isResized = kind === "object" && Object.hasOwn(target, key as string) !== isAdded;
    applyChange(target, change, key, value, kind);
    if (!isResized || !(#size in target)) return;
    const size = (target.#size += isAdded ? 1 : -1);
    const history = size < LISTED_KEYS_MAX ? undefined : KEY_HISTORIES.get(target);
    if (size <= LISTED_KEYS_MAX) {
      if (history !== undefined) KEY_HISTORIES.delete(target);
    } else if (history === undefined || history.length > 3 * size) KEY_HISTORIES.set(target, Object.keys(target));
    else history.push(isAdded ? (key as string) : { deleted: key as string });
  }
}

/** The keys that were added and deleted, in order. It is only ever appended to, so a reader may keep a prefix of it. */
export type KeyHistory = (string | { readonly deleted: string })[];

/** Object.keys() takes half a second for a million keys, and there is no way to list them in slices. */
const KEY_HISTORIES = new WeakMap<object, KeyHistory>();

/** Only a large plain object has one. */
export function keyHistoryOf(object: object): KeyHistory | undefined {
  return KEY_HISTORIES.get(object);
}
