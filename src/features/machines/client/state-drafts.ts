/** The drafts through which a command reaches objects, arrays, maps and sets. See state-journal.ts. */
import { describeObject } from "../../../client/validation.ts";
import { isObjectValue, isOfSubclass, type ValueKind } from "./machine-values.ts";

const DRAFT = Symbol("draft");
const INSPECT = Symbol.for("nodejs.util.inspect.custom");

/** A path is a hash of the keys that lead to a value. */
export interface DraftHost {
  readonly isOpen: boolean;
  /** Returns what the command gets for a value of the state. */
  wrap<T>(value: T, parentPath: number, key?: unknown): T;
  /** Records that a value is being stored, and returns what to store. */
  admit<T>(value: T, path: number): T;
  pathOf(parentPath: number, key: unknown): number;
  onRollback(undo: () => void): void;
  onCommit(finish: () => void): void;
}

type Properties = Record<PropertyKey, unknown>;

/** Returns undefined for a kind of value that has no drafts. */
export function createDraft(host: DraftHost, value: object, kind: ValueKind, path: number): object | undefined {
  if (kind === "map") return createCollectionView(new MapDraft(host, value as Map<unknown, unknown>, path), MAP_METHODS);
  if (kind === "set") return createCollectionView(new SetDraft(host, value as Set<unknown>, path), SET_METHODS);
  // A proxy must return the very properties of a frozen target, so it gets a stand-in.
  if (kind === "array")
    return new Proxy(
      Object.isExtensible(value) ? value : [...(value as unknown[])],
      new ArrayDraft(host, value as unknown[], path),
    );
  if (kind !== "object" && kind !== "instance") return undefined;
  const target = Object.isExtensible(value) ? value : (Object.create(Object.getPrototypeOf(value) as object | null) as object);
  return new Proxy(target, new ObjectDraft(host, value as Properties, path, kind === "instance"));
}

export function draftOf(value: object): Draft | undefined {
  return (value as { readonly [DRAFT]?: Draft })[DRAFT];
}

function unwrap(value: unknown): unknown {
  return isObjectValue(value) ? (draftOf(value)?.target ?? value) : value;
}

/** The draft of an object or an array is the handler of its proxy. */
export abstract class Draft<Target extends object = object> implements ProxyHandler<object> {
  readonly host: DraftHost;
  readonly target: Target;
  readonly path: number;

  constructor(host: DraftHost, target: Target, path: number) {
    this.host = host;
    this.target = target;
    this.path = path;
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

/** An ordered collection of keys. From the first deletion on, changes to the order stay in the draft until the commit. */
abstract class KeyedDraft<Target extends object> extends Draft<Target> {
  /** `removed` has keys of the target, and `appended` has the entries that follow all of the target's. */
  protected pending: { readonly removed: Set<unknown>; readonly appended: Map<unknown, unknown> } | undefined;

  protected abstract hasStored(key: unknown): boolean;
  protected abstract getStored(key: unknown): unknown;
  protected abstract setStored(key: unknown, value: unknown): void;
  protected abstract deleteStored(key: unknown): void;
  protected abstract storedKeys(): Iterable<unknown>;

  contains(key: unknown): boolean {
    const { pending } = this;
    return pending?.appended.has(key) === true || (this.hasStored(key) && pending?.removed.has(key) !== true);
  }

  read(key: unknown): unknown {
    const { pending } = this;
    const isPending = pending !== undefined && (pending.appended.has(key) || pending.removed.has(key));
    return this.host.wrap(isPending ? pending.appended.get(key) : this.getStored(key), this.path, key);
  }

  write(key: unknown, value: unknown): void {
    const { host, pending } = this;
    const storedKey = host.admit(key, this.path);
    const stored = host.admit(value, 0);
    const old = this.getStored(storedKey);
    const isNew = old === undefined && !this.hasStored(storedKey);
    if (pending !== undefined && (isNew || pending.removed.has(storedKey))) return void pending.appended.set(storedKey, stored);
    this.setStored(storedKey, stored);
    host.onRollback(() => (isNew ? this.deleteStored(storedKey) : this.setStored(storedKey, old)));
  }

  remove(key: unknown): boolean {
    if (!this.contains(key)) return false;
    this.host.admit(undefined, this.host.pathOf(this.path, key));
    if (this.pending === undefined) {
      const { removed, appended } = (this.pending = { removed: new Set(), appended: new Map() });
      this.host.onRollback(() => (this.pending = undefined));
      this.host.onCommit(() => {
        this.pending = undefined;
        for (const each of removed) this.deleteStored(each);
        for (const [each, value] of appended) this.setStored(each, value);
      });
    }
    if (!this.pending.appended.delete(key)) this.pending.removed.add(key);
    return true;
  }

  /** Like a map's iterator, it sees the changes that are made while it runs. */
  *keys(): Generator<unknown, void> {
    for (const key of this.storedKeys()) if (this.pending?.removed.has(key) !== true) yield key;
    if (this.pending !== undefined) yield* this.pending.appended.keys();
  }
}

class ObjectDraft extends KeyedDraft<Properties> {
  readonly #isInstance: boolean;

  constructor(host: DraftHost, target: Properties, path: number, isInstance: boolean) {
    super(host, target, path);
    this.#isInstance = isInstance;
  }

  protected hasStored(key: PropertyKey): boolean {
    return Object.hasOwn(this.target, key);
  }

  protected getStored(key: PropertyKey): unknown {
    return this.hasStored(key) ? this.target[key] : undefined;
  }

  protected setStored(key: PropertyKey, value: unknown): void {
    this.target[key] = value;
  }

  protected deleteStored(key: PropertyKey): void {
    if (!Reflect.deleteProperty(this.target, key)) this.#throwFrozen(key);
  }

  protected storedKeys(): Iterable<unknown> {
    return Object.keys(this.target);
  }

  #throwFrozen(key: PropertyKey): never {
    throw new TypeError(`cannot delete the property ${String(key)} of a frozen object`);
  }

  get(target: object, key: PropertyKey, receiver: unknown): unknown {
    if (key === DRAFT) return this;
    this.checkOpen();
    const value = this.read(key);
    if (value !== undefined || this.contains(key) || key === "__proto__") return value;
    const prototype = Object.getPrototypeOf(target) as object | null;
    return prototype === null ? undefined : Reflect.get(prototype, key, receiver);
  }

  override set(target: object, key: PropertyKey, value: unknown, receiver: unknown): boolean {
    this.checkOpen();
    if (typeof key === "symbol" || key === "__proto__") return super.set(target, key, value);
    // The class may have a setter, whose own writes must go through the draft.
    if (this.#isInstance && !this.hasStored(key) && key in target)
      return Reflect.set(Object.getPrototypeOf(target) as object, key, value, receiver);
    this.write(key, value);
    return true;
  }

  deleteProperty(target: object, key: PropertyKey): boolean {
    this.checkOpen();
    // The commit must not fail.
    if (target !== this.target) this.#throwFrozen(key);
    this.remove(key);
    return true;
  }

  has(target: object, key: PropertyKey): boolean {
    return this.contains(key) || key in ((Object.getPrototypeOf(target) as object | null) ?? Object.create(null));
  }

  ownKeys(): string[] {
    const keys = [...this.keys()] as string[];
    // An object lists integer keys first, wherever they were added.
    return this.pending === undefined ? keys : Object.keys(Object.fromEntries(keys.map((key) => [key, 0])));
  }

  getOwnPropertyDescriptor(_: object, key: PropertyKey): PropertyDescriptor | undefined {
    return this.contains(key) ? { value: this.read(key), writable: true, enumerable: true, configurable: true } : undefined;
  }
}

class ArrayDraft extends Draft<unknown[]> {
  get(_: object, key: PropertyKey): unknown {
    if (key === DRAFT) return this;
    this.checkOpen();
    const value: unknown = this.target[key as number];
    if (typeof value === "function") return ARRAY_METHODS.get(key) ?? value;
    return key === "__proto__" ? undefined : this.host.wrap(value, this.path, key);
  }

  override set(proxied: object, key: PropertyKey, value: unknown): boolean {
    this.checkOpen();
    const { host, target } = this;
    const { length } = target;
    if (key === "length") {
      const removed = target.slice(value as number);
      target.length = host.admit(value as number, this.path);
      host.onRollback(() => this.#restoreTail(length - removed.length, removed));
      return true;
    }
    if (typeof key === "symbol" || String(Number(key) >>> 0) !== key) return super.set(proxied, key, value);
    this.#saveElement(key);
    target[Number(key)] = host.admit(value, host.pathOf(this.path, key));
    return true;
  }

  deleteProperty(_: object, key: PropertyKey): boolean {
    this.checkOpen();
    this.#saveElement(key);
    return Reflect.deleteProperty(this.target, key);
  }

  getOwnPropertyDescriptor(target: object, key: PropertyKey): PropertyDescriptor | undefined {
    const descriptor = Reflect.getOwnPropertyDescriptor(target, key);
    return descriptor && { ...descriptor, value: this.get(target, key) };
  }

  #saveElement(key: PropertyKey): void {
    const { target } = this;
    const { length } = target;
    const descriptor = Object.hasOwn(target, key) ? { value: target[key as number] } : undefined;
    this.host.onRollback(() => {
      if (descriptor === undefined) Reflect.deleteProperty(target, key);
      else Reflect.set(target, key, descriptor.value);
      Reflect.set(target, "length", length);
    });
  }

  #restoreTail(start: number, elements: readonly unknown[]): void {
    this.target.length = start;
    for (const element of elements) this.target.push(element);
  }

  /** Through the traps, each element that moves would cost a write. */
  splice(start: number, count: number, items: readonly unknown[]): unknown[] {
    const { host, target, path } = this;
    host.admit(start, host.pathOf(path, count));
    const removed = target.splice(start, count, ...items.map((item) => host.admit(item, path)));
    host.onRollback(() => this.#restoreTail(start, removed.concat(target.slice(start + items.length))));
    return removed.map((element, at) => host.wrap(element, path, start + at));
  }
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
  push: (draft, ...items) => (draft.splice(draft.target.length, 0, items), draft.target.length),
  unshift: (draft, ...items) => (draft.splice(0, 0, items), draft.target.length),
  pop: (draft) => draft.splice(Math.max(0, draft.target.length - 1), 1, [])[0],
  shift: (draft) => draft.splice(0, 1, [])[0],
  splice(draft, ...parameters: number[]) {
    const { length } = draft.target;
    const from = Math.trunc(parameters[0]!) || 0;
    const start = from < 0 ? Math.max(0, length + from) : Math.min(from, length);
    return draft.splice(start, parameters.length === 1 ? length : (parameters[1] ?? 0), parameters.slice(2));
  },
});

abstract class CollectionDraft<Target extends Map<unknown, unknown> | Set<unknown>> extends KeyedDraft<Target> {
  protected hasStored(key: unknown): boolean {
    return this.target.has(key);
  }

  protected deleteStored(key: unknown): void {
    this.target.delete(key);
  }

  protected storedKeys(): Iterable<unknown> {
    return this.target.keys();
  }

  get size(): number {
    this.checkOpen();
    return this.target.size + (this.pending?.appended.size ?? 0) - (this.pending?.removed.size ?? 0);
  }

  /** Unlike a generator, and like a collection's iterator, the result goes on after a loop has left it early. */
  iterate<T>(select: (key: unknown) => T): Iterable<T> {
    const keys = this.keys();
    const next = (): IteratorResult<T> => {
      const step = keys.next();
      return step.done === true ? step : { done: false, value: select(step.value) };
    };
    return Object.assign(Object.create(Iterator.prototype) as Iterable<T>, { next });
  }

  wrapKey(key: unknown): unknown {
    return this.host.wrap(key, this.path);
  }
}

class MapDraft extends CollectionDraft<Map<unknown, unknown>> {
  protected getStored(key: unknown): unknown {
    return this.target.get(key);
  }

  protected setStored(key: unknown, value: unknown): void {
    this.target.set(key, value);
  }
}

/** A set is a map from each member to itself. */
class SetDraft extends CollectionDraft<Set<unknown>> {
  protected getStored(key: unknown): unknown {
    return this.target.has(key) ? key : undefined;
  }

  protected setStored(key: unknown): void {
    this.target.add(key);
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

const entries = (draft: AnyCollection): Iterable<unknown[]> => draft.iterate((key) => [draft.wrapKey(key), draft.read(key)]);
const values = (draft: AnyCollection): Iterable<unknown> => draft.iterate((key) => draft.read(key));

const COLLECTION_METHODS = {
  entries,
  values,
  keys: (draft: AnyCollection) => draft.iterate((key) => draft.wrapKey(key)),
  has: (draft: AnyCollection, key: unknown) => draft.contains(unwrap(key)),
  delete: (draft: AnyCollection, key: unknown) => draft.remove(unwrap(key)),
  clear(draft: AnyCollection): void {
    for (const key of draft.keys()) draft.remove(key);
  },
  forEach(this: object, draft: AnyCollection, visit: (...parameters: unknown[]) => void, self: unknown): void {
    for (const [key, value] of entries(draft)) visit.call(self, value, key, this);
  },
};

function getOrInsertComputed(draft: MapDraft, key: unknown, compute: (key: unknown) => unknown): unknown {
  if (!draft.contains(unwrap(key))) draft.write(key, compute(key));
  return draft.read(unwrap(key));
}

const MAP_METHODS = defineDraftMethods<MapDraft>({
  ...COLLECTION_METHODS,
  [Symbol.iterator]: entries,
  get: (draft, key) => draft.read(unwrap(key)),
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
    draft.write(member, member);
    return this;
  },
});
