/**
 * Records what one command does to the state, so that it can be rolled back, at a cost that depends only on what the
 * command touches. The command reaches the state through stand-ins, called drafts. The commands of one log entry share a
 * journal, and with it the drafts of the state's top levels.
 *
 * - A write goes to the state at once, and leaves a function that undoes it.
 * - A deletion waits for the commit, because undoing it could not restore the order of the keys.
 * - A date or a byte array is handed out as it is, after a copy has been saved.
 * - An object that the command has created is *fresh*, and needs no draft. It may refer to drafts, which prepare() replaces.
 *
 * The journal also hashes the writes, which lets processes compare states that are too large to encode often.
 */
import { describeObject } from "../../../client/validation.ts";
import { equalBytes } from "../../../core/bytes.ts";
import { zlibCrc32 } from "../../../host/node-builtins.ts";
import { isObjectValue, kindOfValue, type ValueKind } from "./machine-values.ts";
import { createDraft, draftOf, type DraftHost } from "./state-drafts.ts";

const LISTED_DRAFTS_MAX = 12;
/** The first objects that commands reach are the containers that the next ones reach too. */
const REUSED_DRAFTS_MAX = 6;
const NUMBER = new Float64Array(1);
const NUMBER_WORDS = new Int32Array(NUMBER.buffer);

/** One step of FNV-1a, with a rotation so that high bits count too. */
export function mixHash(hash: number, word: number): number {
  return Math.imul(((hash << 5) | (hash >>> 27)) ^ word, 0x0100_0193);
}

function hashPrimitive(seed: number, value: unknown): number {
  if (typeof value === "number" && !Number.isNaN(value)) {
    NUMBER[0] = value;
    return mixHash(mixHash(seed, NUMBER_WORDS[0]!), NUMBER_WORDS[1]!);
  }
  if (isObjectValue(value) || typeof value === "function") return mixHash(seed, 1);
  const text = String(value);
  let hash = mixHash(seed, text.length);
  for (let at = 0; at < text.length; at++) hash = mixHash(hash, text.charCodeAt(at));
  return hash;
}

function bytesOf(value: object): Uint8Array {
  return new Uint8Array(ArrayBuffer.isView(value) ? value.buffer : (value as ArrayBuffer));
}

export class StateJournal implements DraftHost {
  /** Complete after prepare(). */
  hash = 0;
  isOpen = true;
  /** Whether the state must stay within what the default codec can encode. */
  readonly #isStrict: boolean;
  /** What the command has been given for each object of the state. Most commands reach too few to pay for a map. */
  readonly #firstObjects: object[] = [];
  readonly #firstDrafts: object[] = [];
  #laterDrafts: Map<object, object> | undefined;
  readonly #undos: (() => void)[] = [];
  #beforeCommit: (() => void)[] | undefined;
  #atCommit: (() => void)[] | undefined;
  #fresh: Set<object> | undefined;

  constructor(isStrict: boolean) {
    this.#isStrict = isStrict;
  }

  /** Starts the next command, after the last has been committed or rolled back. */
  reopen(): void {
    const [objects, drafts] = [this.#firstObjects, this.#firstDrafts];
    let reused = 0;
    // A date or a byte array has no draft, and each command must save it again.
    while (reused < drafts.length && reused < REUSED_DRAFTS_MAX && drafts[reused] !== objects[reused]) reused++;
    if (reused < drafts.length) objects.length = drafts.length = reused;
    while (this.#undos.pop() !== undefined);
    this.#laterDrafts = this.#beforeCommit = this.#atCommit = this.#fresh = undefined;
    this.hash = 0;
    this.isOpen = true;
  }

  wrap<T>(value: T, parentPath = 0, key?: unknown): T {
    if (!isObjectValue(value) || this.#fresh?.has(value) === true) return value;
    const at = this.#firstObjects.indexOf(value);
    let wrapped = at < 0 ? this.#laterDrafts?.get(value) : this.#firstDrafts[at];
    if (wrapped === undefined) {
      const kind = kindOfValue(value);
      const path = key === undefined ? parentPath : hashPrimitive(parentPath, key);
      if (kind === "date") this.#saveDate(value as unknown as Date, path);
      else if (kind === "bytes") this.#saveBytes(bytesOf(value), path);
      wrapped = createDraft(this, value, kind, path) ?? value;
      if (this.#firstDrafts.length < LISTED_DRAFTS_MAX) {
        this.#firstObjects.push(value);
        this.#firstDrafts.push(wrapped);
      } else (this.#laterDrafts ??= new Map()).set(value, wrapped);
    }
    return wrapped as T;
  }

  #saveDate(date: Date, path: number): void {
    const saved = date.getTime();
    this.#undos.push(() => date.setTime(saved));
    (this.#beforeCommit ??= []).push(() => {
      if (!Object.is(date.getTime(), saved)) this.admit(date.getTime(), path);
    });
  }

  #saveBytes(bytes: Uint8Array, path: number): void {
    const saved = bytes.slice();
    this.#undos.push(() => bytes.set(saved));
    (this.#beforeCommit ??= []).push(() => {
      if (!equalBytes(bytes, saved)) this.admit(zlibCrc32(bytes), path);
    });
  }

  admit<T>(value: T, path = 0): T {
    if (!isObjectValue(value)) {
      if (this.#isStrict && (typeof value === "function" || typeof value === "symbol"))
        throw unsupportedError(`a ${typeof value}`);
      this.hash = hashPrimitive(this.hash ^ path, value);
      return value;
    }
    const draft = draftOf(value);
    draft?.checkOpen();
    this.hash = mixHash(this.hash ^ path, draft?.path ?? 0);
    if (draft === undefined) (this.#fresh ??= new Set()).add(value);
    return (draft?.target ?? value) as T;
  }

  onRollback(undo: () => void): void {
    this.#undos.push(undo);
  }

  onCommit(finish: () => void): void {
    (this.#atCommit ??= []).push(finish);
  }

  /** Throws TypeError if the state could no longer be encoded. Either commit() or rollBack() must follow. */
  prepare(): void {
    if (this.#beforeCommit !== undefined) for (const check of this.#beforeCommit) check();
    // The loop also visits the children that it adds.
    if (this.#fresh !== undefined) for (const value of this.#fresh) this.#adopt(value);
  }

  #adopt(value: object): void {
    const kind = kindOfValue(value);
    if (this.#isStrict && !survivesSnapshots(value, kind)) throw unsupportedError(describeObject(value));
    if (this.#isStrict && Buffer.isBuffer(value))
      throw new TypeError("a state cannot keep a Buffer; store new Uint8Array(buffer)");
    // A process that has loaded a snapshot could change it, while the others could not.
    if (this.#isStrict && !Object.isExtensible(value)) throw new TypeError("a state cannot keep a frozen object; store a copy");
    if (kind === "date") this.admit(Number(value));
    else if (kind === "bytes") this.admit(zlibCrc32(bytesOf(value)));
    else if (kind === "map") {
      const map = value as Map<unknown, unknown>;
      const entries = Array.from(map, ([key, child]) => [this.admit(key), this.admit(child)]);
      map.clear();
      for (const [key, child] of entries) map.set(key, child);
    } else if (kind === "set") {
      const set = value as Set<unknown>;
      const members = Array.from(set, (member) => this.admit(member));
      set.clear();
      for (const member of members) set.add(member);
    } else if (kind !== "other") this.#adoptProperties(value as Record<string | number, unknown>);
  }

  #adoptProperties(object: Record<string | number, unknown>): void {
    const isArray = Array.isArray(object);
    if (this.#isStrict && !isArray && (Object.hasOwn(object, "__proto__") || Object.getOwnPropertySymbols(object).length > 0))
      throw unsupportedError("a property that is named __proto__ or by a symbol");
    const named = this.#isStrict && isArray ? Object.keys(object).at(-1) : undefined;
    if (named !== undefined && String(Number(named) >>> 0) !== named) throw unsupportedError(`the property ${named} of an array`);
    const adopt = (key: string | number): void => {
      if (this.#isStrict && !isArray && !("value" in Object.getOwnPropertyDescriptor(object, key)!))
        throw unsupportedError(`the getter or setter ${key}`);
      const child = object[key];
      const stored = this.admit(child, hashPrimitive(0, key));
      if (!Object.is(stored, child)) object[key] = stored;
    };
    if (isArray) object.forEach((_, at) => adopt(at));
    else for (const key of Object.keys(object)) adopt(key);
  }

  pathOf(parentPath: number, key: unknown): number {
    return hashPrimitive(parentPath, key);
  }

  commit(): void {
    this.isOpen = false;
    if (this.#atCommit !== undefined) for (const finish of this.#atCommit) finish();
  }

  rollBack(): void {
    this.isOpen = false;
    for (let undo; (undo = this.#undos.pop()) !== undefined;) undo();
  }
}

/** A subclass of a built-in class would come back as that class. The test counts prototypes, so it also works across realms. */
function survivesSnapshots(value: object, kind: ValueKind): boolean {
  if (kind === "object" || kind === "bytes") return true;
  if (kind === "instance" || kind === "other") return false;
  return Object.getPrototypeOf(Object.getPrototypeOf(Object.getPrototypeOf(value))) === null;
}

function unsupportedError(what: string): TypeError {
  return new TypeError(`a state cannot keep ${what}, which snapshots would lose; store plain data, or give the machine a codec`);
}
