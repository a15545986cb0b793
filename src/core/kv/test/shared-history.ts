/**
 * A deterministic history that the writer and reader of a shared table both know without
 * communicating. Revision r changes key r % HISTORY_KEYS, every fifth change to a key is a
 * deletion, and a value's length and bytes derive from r. The reader can therefore check any result
 * against the revisions published before and after its read.
 */

export const HISTORY_KEYS = 37;
const CHANGES_PER_GENERATION = 5;

export function historyKey(i: number): Uint8Array {
  return Uint8Array.from(`shared/${i}`, (character) => character.charCodeAt(0));
}

/** Returns whether the revision deletes its key. The first HISTORY_KEYS revisions are puts. */
export function isDeletion(revision: number): boolean {
  return Math.floor(revision / HISTORY_KEYS) % CHANGES_PER_GENERATION === CHANGES_PER_GENERATION - 1;
}

export function createRevisionOf(revision: number): number {
  return revision - (Math.floor(revision / HISTORY_KEYS) % CHANGES_PER_GENERATION) * HISTORY_KEYS;
}

export function versionOf(revision: number): number {
  return (Math.floor(revision / HISTORY_KEYS) % CHANGES_PER_GENERATION) + 1;
}

/** Returns the value's length. A few values are large enough to need a dedicated buffer. */
export function valueBytesOf(revision: number): number {
  return revision % 4999 === 0 ? 300_000 : revision % 600;
}

/** Returns the key's latest revision at or below `published`, or a number of 0 or less if there is none. */
export function latestRevisionOf(key: number, published: number): number {
  return published - ((((published - key) % HISTORY_KEYS) + HISTORY_KEYS) % HISTORY_KEYS);
}
