/** The drafts through which a command reaches objects, arrays, maps and sets. See state-journal.ts. */
import { describeObject } from "../../../client/validation.ts";
import { isOfSubclass, type ValueKind } from "./machine-values.ts";
import { Change, insertElements } from "./state-changes.ts";

const DRAFT = Symbol("draft");
const INSPECT = Symbol.for("nodejs.util.inspect.custom");

export interface DraftHost {
  readonly isOpen: boolean;
  /** Whether the state has only plain data, whose properties can all be changed. */
  readonly isStrict: boolean;
  /** Returns what the command gets for a value of the state. */
  wrap<T>(value: T, parentPath: number, key?: unknown): T;
  /** The inverse of wrap(). */
  unwrap<T>(value: T): T;
  /** Like unwrap(), for a value that is being stored. */
  admit<T>(value: T): T;
  onFirstWrite(draft: Draft): void;
}

type Properties = Record<PropertyKey, unknown>;
type ChangeVisitor = (change: Change, key: unknown, value: unknown) => void;

/** The runtime checks each result of a trap against the proxy's target, which costs least if that is empty. */
const OBJECT_TARGET = {
  [INSPECT](this: object): object | undefined {
    return draftOf(this)?.target;
  },
};

/** Returns undefined for a kind of value that has no drafts. */
export function createDraft(host: DraftHost, value: object, kind: ValueKind, path: number): object | undefined {
  if (kind === "object" || kind === "instance") return new Proxy(OBJECT_TARGET, new ObjectDraft(host, value as Properties, path));
  if (kind === "map") return createCollectionView(new MapDraft(host, value as Map<unknown, unknown>, path), MAP_METHODS);
  if (kind === "set") return createCollectionView(new SetDraft(host, value as Set<unknown>, path), SET_METHODS);
  if (kind !== "array") return undefined;
  // A proxy must return the very elements of a frozen target, so it gets a copy.
  return new Proxy(
    Object.isExtensible(value) ? value : [...(value as unknown[])],
    new ArrayDraft(host, value as unknown[], path),
  );
}

export function draftOf(value: object): Draft | undefined {
  return (value as { readonly [DRAFT]?: Draft })[DRAFT];
}

/** The draft of an object or an array is the handler of its proxy. */
export abstract class Draft<Target extends object = object> implements ProxyHandler<object> {
  readonly host: DraftHost;
  readonly target: Target;
  /** Identifies the target in hashes: its ID, or else a hash of the keys that lead to it. */
  readonly path: number;
  /** Set by the host. */
  isWritten = false;

  constructor(host: DraftHost, target: Target, path: number) {
    this.host = host;
    this.target = target;
    this.path = path;
  }

  /** The number of entries that the command sees, and how many more that is than before. */
  abstract readonly size: number;
  abstract readonly growth: number;

  /** Visits the changes that turn the target, after undo(), into what the command sees. */
  abstract listChanges(visit: ChangeVisitor): void;

  /** Leaves the target as it was before the command. */
  undo(): void {}

  /** Returns whether it now equals a new draft of its target. An object that has changed may get another kind of stand-in. */
  reset(): boolean {
    return !this.isWritten;
  }

  checkOpen(): void {
    if (!this.host.isOpen) throw new TypeError("a machine's state can be used only until its command returns");
  }

  set(_: object, key: PropertyKey, _value: unknown, _receiver?: unknown): boolean {
    throw new TypeError(`cannot set the property ${String(key)} on this part of a machine's state`);
  }

  defineProperty(_: object, key: PropertyKey, _descriptor: PropertyDescriptor): boolean {
    throw new TypeError(`cannot define the property ${String(key)} in a machine's state; assign it instead`);
  }

  preventExtensions(): boolean {
    throw new TypeError("a machine's state cannot be frozen or sealed");
  }

  setPrototypeOf(): boolean {
    throw new TypeError("the prototypes in a machine's state cannot be changed");
  }
}

interface KeyedChanges {
  /** New values for keys that keep their position, and the entries that follow all of the target's. */
  updated?: Map<unknown, unknown>;
  appended?: Map<unknown, unknown>;
  removed?: Set<unknown>;
}

/** An ordered collection of keys. Its changes stay in the draft. */
abstract class KeyedDraft<Target extends object> extends Draft<Target> {
  changes: KeyedChanges | undefined;

  protected abstract hasStored(key: unknown): boolean;
  protected abstract getStored(key: unknown): unknown;

  get growth(): number {
    return (this.changes?.appended?.size ?? 0) - (this.changes?.removed?.size ?? 0);
  }

  contains(key: unknown): boolean {
    return this.changes?.appended?.has(key) === true || this.#keepsStored(key);
  }

  #keepsStored(key: unknown): boolean {
    return this.hasStored(key) && this.changes?.removed?.has(key) !== true;
  }

  read(key: unknown): unknown {
    return this.host.wrap(
      this.changes === undefined ? this.getStored(key) : this.#readChanged(key, this.changes),
      this.path,
      key,
    );
  }

  #readChanged(key: unknown, { updated, appended, removed }: KeyedChanges): unknown {
    if (appended?.has(key) === true || removed?.has(key) === true) return appended?.get(key);
    return updated?.has(key) === true ? updated.get(key) : this.getStored(key);
  }

  write(key: unknown, value: unknown): void {
    const storedKey = this.host.admit(key);
    const stored = this.host.admit(value);
    const changes = this.#startWriting();
    (this.#keepsStored(storedKey) ? (changes.updated ??= new Map()) : (changes.appended ??= new Map())).set(storedKey, stored);
  }

  remove(key: unknown): boolean {
    if (!this.contains(key)) return false;
    const changes = this.#startWriting();
    // The commit recognizes an object of the state by its stand-in.
    this.host.wrap(key, this.path);
    changes.updated?.delete(key);
    if (changes.appended?.delete(key) !== true) (changes.removed ??= new Set()).add(key);
    return true;
  }

  #startWriting(): KeyedChanges {
    if (this.changes === undefined) this.host.onFirstWrite(this);
    return (this.changes ??= {});
  }

  listChanges(visit: ChangeVisitor): void {
    const { updated, appended, removed } = this.changes!;
    removed?.forEach((key) => visit(Change.DELETE, key, 0));
    updated?.forEach((value, key) => visit(Change.SET, key, value));
    appended?.forEach((value, key) => visit(Change.SET, key, value));
  }
}

class ObjectDraft extends KeyedDraft<Properties> {
  protected hasStored(key: PropertyKey): boolean {
    return Object.hasOwn(this.target, key);
  }

  protected getStored(key: PropertyKey): unknown {
    return this.hasStored(key) ? this.target[key] : undefined;
  }

  get size(): number {
    return this.ownKeys().length;
  }

  get(_: object, key: PropertyKey, receiver: unknown): unknown {
    if (key === DRAFT) return this;
    this.checkOpen();
    const value = this.read(key);
    if (value !== undefined || this.contains(key) || key === "__proto__") return value;
    const prototype = this.getPrototypeOf();
    return prototype === null ? undefined : Reflect.get(prototype, key, receiver);
  }

  override set(proxied: object, key: PropertyKey, value: unknown, receiver: unknown): boolean {
    this.checkOpen();
    if (typeof key === "symbol" || key === "__proto__") return super.set(proxied, key, value);
    if (!this.host.isStrict) {
      // A setter's own writes must go through the draft, and the commit must not fail.
      const descriptor = findProperty(this.target, key);
      if (descriptor?.set !== undefined) return (descriptor.set.call(receiver, value), true);
      const isFixed = descriptor !== undefined && descriptor.writable !== true;
      if (isFixed || !(this.hasStored(key) || Object.isExtensible(this.target))) return super.set(proxied, key, value);
    }
    this.write(key, value);
    return true;
  }

  deleteProperty(_: object, key: PropertyKey): boolean {
    this.checkOpen();
    if (!this.host.isStrict && Object.getOwnPropertyDescriptor(this.target, key)?.configurable === false)
      throw new TypeError(`cannot delete the property ${String(key)} of a frozen object`);
    this.remove(key);
    return true;
  }

  has(_: object, key: PropertyKey): boolean {
    return this.contains(key) || key in (this.getPrototypeOf() ?? Object.create(null));
  }

  getPrototypeOf(): object | null {
    return Object.getPrototypeOf(this.target) as object | null;
  }

  ownKeys(): string[] {
    const stored = Object.keys(this.target);
    const { appended, removed } = this.changes ?? {};
    if (appended === undefined && removed === undefined) return stored;
    const keys = [...stored.filter((key) => removed?.has(key) !== true), ...(appended?.keys() ?? [])] as string[];
    // An object lists integer keys first, wherever they were added.
    return Object.keys(Object.fromEntries(keys.map((key) => [key, 0])));
  }

  getOwnPropertyDescriptor(_: object, key: PropertyKey): PropertyDescriptor | undefined {
    const value = this.read(key);
    return value !== undefined || this.contains(key)
      ? { value, writable: true, enumerable: true, configurable: true }
      : undefined;
  }
}

function findProperty(object: object, key: PropertyKey): PropertyDescriptor | undefined {
  for (let owner: object | null = object; owner !== null; owner = Object.getPrototypeOf(owner) as object | null) {
    const descriptor = Object.getOwnPropertyDescriptor(owner, key);
    if (descriptor !== undefined) return descriptor;
  }
  return undefined;
}

const isIndex = (key: PropertyKey): boolean => typeof key === "string" && String(Number(key) >>> 0) === key;

/** Writes to the target at once, because an overlay for moved elements would slow every read. undo() takes that back. */
class ArrayDraft extends Draft<unknown[]> {
  /** Elements that shift() has removed, but that are still in the target, so that a queue is moved only once, by the commit. */
  #shifted = 0;
  #writes: { readonly length: number; readonly changes: Parameters<ChangeVisitor>[]; readonly undos: (() => void)[] } | undefined;

  get size(): number {
    return this.target.length - this.#shifted;
  }

  get growth(): number {
    return this.size - this.#writes!.length;
  }

  at(index: number): unknown {
    return this.host.wrap(this.target[index + this.#shifted], this.path, index);
  }

  get(_: object, key: PropertyKey): unknown {
    if (key === DRAFT) return this;
    this.checkOpen();
    if (key === "length") return this.size;
    if (this.#shifted > 0 && isIndex(key)) return this.at(Number(key));
    const value: unknown = this.target[key as number];
    if (typeof value === "function") return ARRAY_METHODS.get(key) ?? value;
    return key === "__proto__" ? undefined : this.host.wrap(value, this.path, key);
  }

  override set(proxied: object, key: PropertyKey, value: unknown): boolean {
    this.checkOpen();
    if (key === "length") this.#setLength(Number(value));
    else if (isIndex(key)) this.setElement(Number(key), value);
    else return super.set(proxied, key, value);
    return true;
  }

  setElement(index: number, value: unknown): void {
    const stored = this.host.admit(value);
    const undo = this.#saveElement(index + this.#shifted);
    this.target[index + this.#shifted] = stored;
    this.#record(Change.SET, index, stored, undo);
  }

  #setLength(length: number): void {
    const target = this.#settle();
    const [before, removed] = [target.length, target.slice(length)];
    this.#startWriting();
    target.length = length;
    this.#record(Change.LENGTH, length, 0, () =>
      length < before ? insertElements(target, length, removed) : (target.length = before),
    );
  }

  deleteProperty(_: object, key: PropertyKey): boolean {
    this.checkOpen();
    if (!isIndex(key)) return key !== "length";
    const target = this.#settle();
    const undo = this.#saveElement(Number(key));
    if (!Reflect.deleteProperty(target, key)) return false;
    this.#record(Change.DELETE, Number(key), 0, undo);
    return true;
  }

  has(_: object, key: PropertyKey): boolean {
    return key in this.#settle();
  }

  ownKeys(): (string | symbol)[] {
    return Reflect.ownKeys(this.#settle());
  }

  getOwnPropertyDescriptor(proxied: object, key: PropertyKey): PropertyDescriptor | undefined {
    this.#settle();
    const descriptor = Reflect.getOwnPropertyDescriptor(proxied, key);
    return descriptor && { ...descriptor, value: this.get(proxied, key) };
  }

  shift(): unknown {
    if (this.size === 0 || !Object.isExtensible(this.target)) return this.splice(0, 1, [])[0];
    const first = this.at(0);
    this.#record(Change.REMOVE, 0, 1);
    this.#shifted++;
    return first;
  }

  /** Through the traps, each element that moves would cost a write. */
  splice(start: number, count: number, items: readonly unknown[]): unknown[] {
    const { host, path } = this;
    const target = this.#settle();
    const stored = items.map((item) => host.admit(item));
    this.#startWriting();
    const removed = target.splice(start, count, ...stored);
    this.#record(Change.REMOVE, start, removed.length, () => insertElements(target, start, removed));
    if (stored.length > 0) this.#record(Change.INSERT, start, stored, () => target.splice(start, stored.length));
    return removed.map((element, at) => host.wrap(element, path, start + at));
  }

  /** Returns the target, without the shifted elements. */
  #settle(): unknown[] {
    const { target } = this;
    if (this.#shifted === 0) return target;
    this.checkOpen();
    const removed = target.splice(0, this.#shifted);
    this.#shifted = 0;
    this.#writes!.undos.push(() => insertElements(target, 0, removed));
    return target;
  }

  #saveElement(index: number): () => void {
    const { target } = this;
    const [length, old, exists] = [target.length, target[index], index in target];
    this.#startWriting();
    if (index >= length) return () => (target.length = length);
    return () => (exists ? (target[index] = old) : Reflect.deleteProperty(target, index));
  }

  #startWriting(): void {
    if (this.#writes !== undefined) return;
    this.#writes = { length: this.target.length, changes: [], undos: [] };
    this.host.onFirstWrite(this);
  }

  #record(change: Change, key: number, value: unknown, undo?: () => void): void {
    this.#startWriting();
    this.#writes!.changes.push([change, key, value]);
    if (undo !== undefined) this.#writes!.undos.push(undo);
  }

  listChanges(visit: ChangeVisitor): void {
    for (const [change, key, value] of this.#writes!.changes) visit(change, key, value);
  }

  override undo(): void {
    for (let undo; (undo = this.#writes!.undos.pop()) !== undefined;) undo();
  }
}

/** Unlike a generator, and like a collection's iterator, it goes on after a loop has left it early. */
class DraftIterator extends Iterator<unknown> {
  readonly #next: () => IteratorResult<unknown, undefined>;

  constructor(next: () => IteratorResult<unknown, undefined>) {
    super();
    this.#next = next;
  }

  next(): IteratorResult<unknown, undefined> {
    return this.#next();
  }
}

const DONE = { done: true, value: undefined } as const;

function iterateElements(draft: ArrayDraft): Iterable<unknown> {
  let index = 0;
  return new DraftIterator(() => {
    draft.checkOpen();
    return index < draft.size ? { done: false, value: draft.at(index++) } : DONE;
  });
}

type Method = (this: object, ...parameters: never[]) => unknown;

/** Returns methods for what a command sees, each of which gets the draft of its receiver. */
function defineDraftMethods<D extends Draft>(
  methods: Record<PropertyKey, (this: object, draft: D, ...parameters: never[]) => unknown>,
): ReadonlyMap<PropertyKey, Method> {
  const bind = (method: (typeof methods)[string]): Method =>
    function (...parameters) {
      const draft = draftOf(this) as D;
      draft.checkOpen();
      return method.call(this, draft, ...parameters);
    };
  return new Map(Reflect.ownKeys(methods).map((name) => [name, bind(methods[name]!)]));
}

const ARRAY_METHODS = defineDraftMethods<ArrayDraft>({
  [Symbol.iterator]: iterateElements,
  values: iterateElements,
  push(draft, ...items) {
    for (const item of items) draft.setElement(draft.size, item);
    return draft.size;
  },
  unshift: (draft, ...items) => (draft.splice(0, 0, items), draft.size),
  pop: (draft) => draft.splice(Math.max(0, draft.size - 1), 1, [])[0],
  shift: (draft) => draft.shift(),
  splice(draft, ...parameters: number[]) {
    const length = draft.size;
    const from = Math.trunc(parameters[0]!) || 0;
    const start = from < 0 ? Math.max(0, length + from) : Math.min(from, length);
    return draft.splice(start, parameters.length === 1 ? length : (parameters[1] ?? 0), parameters.slice(2));
  },
});

abstract class CollectionDraft<Target extends Map<unknown, unknown> | Set<unknown>> extends KeyedDraft<Target> {
  protected hasStored(key: unknown): boolean {
    return this.target.has(key);
  }

  get size(): number {
    this.checkOpen();
    return this.target.size + this.growth;
  }

  override reset(): boolean {
    this.changes = undefined;
    this.isWritten = false;
    return true;
  }

  /** Like the collection's own iterator, it sees the changes that are made while it runs. */
  iterate(select: (key: unknown, value: unknown) => unknown): Iterable<unknown> {
    const [keys, values] = [this.target.keys(), this.target.values()];
    let appended: Iterator<unknown> | undefined;
    return new DraftIterator(() => {
      this.checkOpen();
      const { changes } = this;
      for (let step; (step = keys.next()).done !== true;) {
        const [key, value] = [step.value, values.next().value];
        if (changes?.removed?.has(key) === true) continue;
        return { done: false, value: select(key, changes?.updated?.has(key) === true ? changes.updated.get(key) : value) };
      }
      const step = (appended ??= changes?.appended?.keys())?.next();
      return step === undefined || step.done === true
        ? DONE
        : { done: false, value: select(step.value, changes!.appended!.get(step.value)) };
    });
  }

  wrapValue(key: unknown, value: unknown): unknown {
    return this.host.wrap(value, this.path, key);
  }

  wrapKey(key: unknown): unknown {
    return this.host.wrap(key, this.path);
  }
}

class MapDraft extends CollectionDraft<Map<unknown, unknown>> {
  protected getStored(key: unknown): unknown {
    return this.target.get(key);
  }
}

/** A set is a map from each member to itself. */
class SetDraft extends CollectionDraft<Set<unknown>> {
  protected getStored(key: unknown): unknown {
    return this.target.has(key) ? key : undefined;
  }
}

type AnyCollection = MapDraft | SetDraft;

type ViewClass = new (draft: AnyCollection) => object;

/** By the prototype of the map or set, which differs between realms. */
const VIEW_CLASSES = new WeakMap<object, ViewClass>();

/**
 * A collection is used only through its methods, so an object that overrides them can stand in for it. A proxy would take two
 * traps for each call.
 */
function createCollectionView(draft: AnyCollection, methods: ReadonlyMap<PropertyKey, Method>): object {
  const base = Object.getPrototypeOf(draft.target) as object;
  let View = VIEW_CLASSES.get(base);
  if (View === undefined) {
    if (isOfSubclass(draft.target))
      throw new TypeError(`the changes to ${describeObject(draft.target)} cannot be rolled back; set rollback: false`);
    VIEW_CLASSES.set(base, (View = defineViewClass(base, methods)));
  }
  // A property that was set on it would be lost.
  return Object.freeze(new View(draft));
}

function defineViewClass(base: object, methods: ReadonlyMap<PropertyKey, Method>): ViewClass {
  // structuredClone() rejects a weak set, while it would silently return an empty object for an ordinary one.
  class View extends WeakSet {
    readonly #draft: AnyCollection;

    constructor(draft: AnyCollection) {
      super();
      this.#draft = draft;
    }

    get [DRAFT](): AnyCollection {
      return this.#draft;
    }

    get size(): number {
      return this.#draft.size;
    }

    [INSPECT](): object {
      return this.#draft.target;
    }
  }
  Reflect.deleteProperty(View.prototype, "constructor");
  for (const [name, value] of methods) Object.defineProperty(View.prototype, name, { value });
  Object.setPrototypeOf(View.prototype, base);
  return View;
}

const entries = (draft: AnyCollection): Iterable<unknown[]> =>
  draft.iterate((key, value) => [draft.wrapKey(key), draft.wrapValue(key, value)]) as Iterable<unknown[]>;
const values = (draft: AnyCollection): Iterable<unknown> => draft.iterate((key, value) => draft.wrapValue(key, value));

const COLLECTION_METHODS = {
  entries,
  values,
  keys: (draft: AnyCollection) => draft.iterate((key) => draft.wrapKey(key)),
  has: (draft: AnyCollection, key: unknown) => draft.contains(draft.host.unwrap(key)),
  delete: (draft: AnyCollection, key: unknown) => draft.remove(draft.host.unwrap(key)),
  clear(draft: AnyCollection): void {
    for (const key of draft.iterate((each) => each)) draft.remove(key);
  },
  forEach(this: object, draft: AnyCollection, visit: (...parameters: unknown[]) => void, self: unknown): void {
    for (const [key, value] of entries(draft)) visit.call(self, value, key, this);
  },
};

function getOrInsertComputed(draft: MapDraft, key: unknown, compute: (key: unknown) => unknown): unknown {
  if (!draft.contains(draft.host.unwrap(key))) draft.write(key, compute(key));
  return draft.read(draft.host.unwrap(key));
}

const MAP_METHODS = defineDraftMethods<MapDraft>({
  ...COLLECTION_METHODS,
  [Symbol.iterator]: entries,
  get: (draft, key) => draft.read(draft.host.unwrap(key)),
  set(draft, key, value) {
    draft.write(key, value);
    return this;
  },
  getOrInsert: (draft, key, value) => getOrInsertComputed(draft, key, () => value),
  getOrInsertComputed,
});

/** These only read, but require a real set. */
const SET_OPERATIONS = [
  "union",
  "intersection",
  "difference",
  "symmetricDifference",
  "isSubsetOf",
  "isSupersetOf",
  "isDisjointFrom",
];

const SET_METHODS = defineDraftMethods<SetDraft>({
  ...COLLECTION_METHODS,
  ...Object.fromEntries(
    SET_OPERATIONS.map((name) => [
      name,
      (draft: SetDraft, other: never) => (Reflect.get(draft.target, name) as Method).call(new Set(values(draft)), other),
    ]),
  ),
  [Symbol.iterator]: values,
  add(draft, member) {
    // A set turns -0 into 0.
    draft.write(member, member === 0 ? 0 : member);
    return this;
  },
});
