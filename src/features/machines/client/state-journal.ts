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
import { dateOf } from "../../../host/time/clock.ts";
import { isObjectValue, isOfSubclass, kindOfValue, type ValueKind } from "./machine-values.ts";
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
  #reusableDrafts: number | undefined;
  #laterDrafts: Map<object, object> | undefined;
  readonly #undos: (() => void)[] = [];
  #beforeCommit: (() => void)[] | undefined;
  #atCommit: (() => void)[] | undefined;
  #fresh: Set<object> | undefined;

  constructor(isStrict: boolean) {
    this.#isStrict = isStrict;
  }

  /** Call it as the command ends. Only some processes copy its result, so the drafts of that must not reach the next command. */
  onCommandEnd(): void {
    this.#reusableDrafts ??= Math.min(this.#firstDrafts.length, REUSED_DRAFTS_MAX);
  }

  /** Starts the next command, after the last has been committed or rolled back. */
  reopen(): void {
    const [objects, drafts] = [this.#firstObjects, this.#firstDrafts];
    let reused = 0;
    // A date or a byte array has no draft, and each command must save it again.
    while (reused < (this.#reusableDrafts ?? 0) && drafts[reused] !== objects[reused]) reused++;
    if (reused < drafts.length) objects.length = drafts.length = reused;
    while (this.#undos.pop() !== undefined);
    this.#reusableDrafts = this.#laterDrafts = this.#beforeCommit = this.#atCommit = this.#fresh = undefined;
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
    if (this.#isStrict) checkSurvivesSnapshots(value, kind);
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
    const adopt = (key: string | number): void => {
      const child = object[key];
      const stored = this.admit(child, hashPrimitive(0, key));
      if (!Object.is(stored, child)) object[key] = stored;
    };
    if (Array.isArray(object)) object.forEach((_, at) => adopt(at));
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

/** Otherwise a process that has loaded a snapshot would differ from one that has not. */
function checkSurvivesSnapshots(value: object, kind: ValueKind): void {
  if (Buffer.isBuffer(value)) throw new TypeError("a state cannot keep a Buffer; store new Uint8Array(buffer)");
  if (!Object.isExtensible(value)) throw new TypeError("a state cannot keep a frozen object; store a copy");
  // Fake timers replace Date with a subclass, which a snapshot restores like the original.
  const isFakeDate = kind === "date" && isOfSubclass(value) && Object.getPrototypeOf(value) === Object.getPrototypeOf(dateOf(0));
  if (kind === "bytes" || isFakeDate) return;
  if (kind === "instance" || kind === "other" || (kind !== "object" && isOfSubclass(value)))
    throw unsupportedError(describeObject(value));
  const keys = Reflect.ownKeys(value);
  // An array lists its elements, then its length, and then any other property.
  if (kind !== "object" && keys.at(-1) !== (kind === "array" ? "length" : undefined))
    throw unsupportedError(`the property ${String(keys.at(-1))} of ${describeObject(value)}`);
  if (kind !== "object") return;
  for (const key of keys) {
    if (typeof key === "symbol" || key === "__proto__")
      throw unsupportedError("a property that is named __proto__ or by a symbol");
    const { writable, enumerable, configurable } = Object.getOwnPropertyDescriptor(value, key)!;
    if (!(writable && enumerable && configurable)) throw unsupportedError(`the getter, or the hidden or fixed property ${key}`);
  }
}

function unsupportedError(what: string): TypeError {
  return new TypeError(`a state cannot keep ${what}, which snapshots would lose; store plain data, or give the machine a codec`);
}
