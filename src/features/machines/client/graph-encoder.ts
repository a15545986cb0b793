/**
 * Encodes a graph of objects as the changes that build it, in short lines of JSON and without recursion. A line is a flat list
 * with four items for each change. The first mention of an object declares its ID and kind, and its contents follow later.
 *
 * A base starts from the root. A delta starts from the logged changes, and stops at objects that the snapshot before it has.
 * Both describe the state at the moment when the encoder was created: whoever changes an object calls preserve() first.
 */
import { describeObject } from "../../../client/validation.ts";
import { bytesOf, isObjectValue, kindOfValue, stringifyValue, typeOfBytes } from "./machine-values.ts";
import { Change } from "./state-changes.ts";
import { unsupportedError } from "./storable-values.ts";
import { FLAT_KEYS_MAX, keyHistoryOf, Tracked } from "./tracked-objects.ts";

/** A line takes about a millisecond to encode or decode. */
const LINE_CHARACTERS = 32 << 10;
const FILL_BYTES = 24 << 10;
/** What a value takes at least, with its share of the punctuation. */
const VALUE_CHARACTERS = 8;
const UNDEFINED = ["undefined"];

/** The entries of a container. A large plain object is too slow to copy, so it has only the values that were `overwritten`. */
interface Contents {
  readonly length: number;
  readonly keys?: readonly unknown[];
  readonly values?: readonly unknown[];
  readonly overwritten?: Map<unknown, unknown>;
}

export interface GraphEncoderOptions {
  /** The IDs of the tracked objects to encode. Without them, the encoder numbers all objects itself, from 1. */
  readonly ids?: { readonly first: number; readonly end: number };
  /** Whether to encode an instance of a class as a plain object, instead of throwing. */
  readonly flattens?: boolean;
  /** Whether to throw for a built-in object such as a URL, which only a state from 1.0.0-rc.5 may keep. */
  readonly isPlainOnly?: boolean;
}

let lastVisit = 0;

export class GraphEncoder {
  /** The buffers and views that it has declared, unless they are tracked. */
  readonly byteArrays: object[] = [];
  readonly #ids: GraphEncoderOptions["ids"];
  readonly #flattens: boolean;
  readonly #isPlainOnly: boolean;
  /** The visit of a tracked object that has been declared, and of one whose contents have been read too. */
  readonly #declared: number = ++lastVisit;
  readonly #read: number = ++lastVisit;
  /** Beside tracked objects, these get negative IDs, which a loader does not keep. */
  readonly #untracked = new Map<object, number>();
  /** Declared objects whose contents are still to come. */
  readonly #pending: object[] = [];
  readonly #preserved = new Map<object, Contents>();
  readonly #preservedLeaves = new Map<object, object>();
  #line: unknown[] = [];
  #characters = 0;

  constructor({ ids, flattens = false, isPlainOnly = false }: GraphEncoderOptions = {}) {
    this.#ids = ids;
    this.#flattens = flattens;
    this.#isPlainOnly = isPlainOnly;
  }

  /** The ID after those that the encoder has given out. */
  get nextId(): number {
    return this.#untracked.size + 1;
  }

  /** Call it before the entry `key` of a container changes. */
  preserve(object: object, key: unknown): void {
    const id = Tracked.idOf(object);
    if (id < this.#ids!.first || id >= this.#ids!.end) return;
    let contents = this.#preserved.get(object);
    if (contents === undefined && Tracked.visitOf(object) !== this.#read)
      this.#preserved.set(object, (contents = this.#readContents(object)));
    if (contents?.overwritten?.has(key) === false) contents.overwritten.set(key, ownValue(object, key));
  }

  preserveLeaf(leaf: object, before: object): void {
    if (Tracked.idOf(leaf) < this.#ids!.end && !this.#preservedLeaves.has(leaf)) this.#preservedLeaves.set(leaf, before);
  }

  /** Throws TypeError for a value that cannot be encoded. */
  encodeValue(value: unknown): Generator<string, void> {
    return this.encode([Change.ROOT, 0, 0, value]);
  }

  *encode(changes: readonly unknown[]): Generator<string, void> {
    for (let at = 0; at < changes.length; at += 4) {
      const [change, id, key, value] = [changes[at] as Change, changes[at + 1] as number, changes[at + 2], changes[at + 3]];
      if (id >= (this.#ids?.first ?? 1)) continue;
      if (change === Change.INSERT) yield* this.#insert(id, key as number, value as unknown[]);
      else if (change !== Change.FILL) this.#add(change, id, key, value);
      else if (this.#visit(value as object)) this.#pending.push(value as object);
      if (this.#isFull) yield this.#endLine();
      for (let object; (object = this.#pending.pop()) !== undefined;) yield* this.#encodeContents(object);
    }
    if (this.#line.length > 0) yield this.#endLine();
  }

  *#insert(id: number, start: number, elements: readonly unknown[]): Generator<string, void> {
    for (let at = 0; at < elements.length;) {
      const tokens: unknown[] = [];
      this.#line.push(Change.INSERT, id, start + at, tokens);
      do tokens.push(this.#tokenOf(elements[at++]));
      while (at < elements.length && !this.#isFull);
      if (this.#isFull) yield this.#endLine();
    }
  }

  *#encodeContents(object: object): Generator<string, void> {
    const id = this.#trackedIdOf(object) || this.#untracked.get(object)!;
    const kind = kindOfValue(object);
    if (kind === "date") return this.#add(Change.FILL, id, 0, Number(this.#leafOf(object)));
    if (kind === "bytes") {
      for (let at = 0; at < (object as ArrayBuffer).byteLength; at += FILL_BYTES) {
        this.#add(Change.FILL, id, at, bytesOf(this.#leafOf(object)).toString("base64", at, at + FILL_BYTES));
        if (this.#isFull) yield this.#endLine();
      }
      return;
    }
    const contents = this.#preserved.get(object) ?? this.#readContents(object);
    const { length, keys, values, overwritten } = contents;
    if (overwritten !== undefined) this.#preserved.set(object, contents);
    if (this.#trackedIdOf(object) > 0) Tracked.setVisit(object, this.#read);
    for (let at = 0; at < length; at++) {
      const key = keys === undefined ? at : keys[at];
      if (overwritten === undefined) {
        if (values === undefined || at in values) this.#add(Change.SET, id, key, values === undefined ? 0 : values[at]);
      } else if (isObjectValue(key)) this.#add(Change.DELETE, id, (key as { readonly deleted: string }).deleted, 0);
      else this.#add(Change.SET, id, key, overwritten.has(key) ? overwritten.get(key) : ownValue(object, key));
      if (this.#isFull) yield this.#endLine();
    }
    if (kind === "array" && length > 0 && !(length - 1 in values!)) this.#add(Change.LENGTH, id, length, 0);
    this.#preserved.delete(object);
  }

  #readContents(object: object): Contents {
    if (Array.isArray(object)) return { length: object.length, values: object.slice() };
    const kind = kindOfValue(object);
    if (kind === "map" || kind === "set") {
      const map = object as Map<unknown, unknown>;
      const keys = [...map.keys()];
      return kind === "map" ? { length: keys.length, keys, values: [...map.values()] } : { length: keys.length, keys };
    }
    const history = this.#ids && keyHistoryOf(object);
    if (history !== undefined) return { length: history.length, keys: history, overwritten: new Map() };
    if (Object.hasOwn(object, "__proto__")) throw new TypeError("it has a property named __proto__");
    const keys = Object.keys(object);
    return { length: keys.length, keys, values: keys.map((key) => (object as Record<string, unknown>)[key]) };
  }

  #add(change: Change, id: number, key: unknown, value: unknown): void {
    this.#line.push(change, id, this.#tokenOf(key), this.#tokenOf(value));
  }

  #tokenOf(value: unknown): unknown {
    this.#characters += VALUE_CHARACTERS + (typeof value === "string" ? value.length : 0);
    if (isJsonPrimitive(value)) return value;
    if (isObjectValue(value)) return this.#referTo(value);
    if (value === undefined) return UNDEFINED;
    if (typeof value === "number") return ["number", value === 0 ? "-0" : String(value)];
    if (typeof value !== "bigint") throw new TypeError(`it contains a ${typeof value}`);
    const digits = value.toString();
    this.#characters += digits.length;
    return ["bigint", digits];
  }

  #referTo(object: object): unknown[] {
    let id = this.#trackedIdOf(object);
    if (id > 0) return id < this.#ids!.first || !this.#visit(object) ? [id] : this.#declare(object, id);
    const known = this.#untracked.get(object);
    if (known !== undefined) return [known];
    id = this.#ids === undefined ? this.nextId : -this.nextId;
    this.#untracked.set(object, id);
    return this.#declare(object, id);
  }

  #trackedIdOf(object: object): number {
    return this.#ids === undefined ? 0 : Tracked.idOf(object);
  }

  /** Returns whether this is the first visit of a tracked object. */
  #visit(object: object): boolean {
    if (Tracked.visitOf(object) >= this.#declared) return false;
    Tracked.setVisit(object, this.#declared);
    return true;
  }

  #declare(object: object, id: number): unknown[] {
    const kind = kindOfValue(object);
    if (kind === "other" && this.#isPlainOnly) throw unsupportedError(describeObject(object));
    if (kind === "other") return [id, kind, stringifyValue(this.#leafOf(object))];
    if (kind === "instance" && !this.#flattens) throw new TypeError(`it contains ${describeObject(object)}`);
    if (kind === "object" && this.#canInline(object)) return [id, object];
    this.#pending.push(object);
    if (kind === "bytes" && this.#ids === undefined) this.byteArrays.push(object);
    if (kind === "bytes") return [id, kind, typeOfBytes(object), (object as ArrayBuffer).byteLength];
    return [id, kind === "instance" ? "object" : Object.getPrototypeOf(object) === null ? "dictionary" : kind];
  }

  /** JSON's own code is several times as fast for a flat object. The line is serialized before a command can change it. */
  #canInline(object: object): boolean {
    const isTracked = this.#trackedIdOf(object) > 0;
    if (isTracked && (Tracked.sizeOf(object) > FLAT_KEYS_MAX || this.#preserved.has(object))) return false;
    if (Object.getPrototypeOf(object) === null) return false;
    let characters = 0;
    for (const key in object) {
      const value = (object as Record<string, unknown>)[key];
      characters += VALUE_CHARACTERS + key.length + (typeof value === "string" ? value.length : 0);
      if (!isJsonPrimitive(value) || key === "__proto__" || characters > LINE_CHARACTERS) return false;
    }
    this.#characters += characters;
    if (isTracked) Tracked.setVisit(object, this.#read);
    return true;
  }

  #leafOf(leaf: object): object {
    return this.#preservedLeaves.get(leaf) ?? leaf;
  }

  get #isFull(): boolean {
    return this.#characters >= LINE_CHARACTERS;
  }

  #endLine(): string {
    const text = `${JSON.stringify(this.#line)}\n`;
    [this.#line, this.#characters] = [[], 0];
    return text;
  }
}

/** Returns all the lines of one value, with instances as plain objects. Throws TypeError. */
export function encodeGraph(value: unknown): string {
  return [...new GraphEncoder({ flattens: true }).encodeValue(value)].join("");
}

function isJsonPrimitive(value: unknown): boolean {
  if (typeof value === "number") return Number.isFinite(value) && !Object.is(value, -0);
  return typeof value === "string" || typeof value === "boolean" || value === null;
}

function ownValue(object: object, key: unknown): unknown {
  return Object.hasOwn(object, key as string) ? (object as Record<string, unknown>)[key as string] : undefined;
}
