/**
 * Collects what one command does to the state, and applies it only at the commit. The cost depends only on what the command
 * touches. The command reaches the state through stand-ins:
 *
 * - For a container it gets a *draft*, which records the changes (state-drafts.ts).
 * - For a flat object of a tracked state it gets a copy, which is compared afterwards. That is much cheaper than a proxy.
 * - A date or a byte array is handed out as it is, after a copy has been saved.
 * - An object that the command has created is *fresh*, and needs no stand-in. A tracked state stores a copy of it, so that it
 *   shares nothing with the application's constants.
 *
 * The journal also hashes the changes, which lets processes compare their states without encoding them.
 */
import { zlibCrc32 } from "../../../host/node-builtins.ts";
import type { ChangeLog } from "./change-log.ts";
import { bytesOf, createShell, fillShell, isObjectValue, kindOfValue } from "./machine-values.ts";
import { applyChange, Change } from "./state-changes.ts";
import { createDraft, draftOf, type Draft, type DraftHost } from "./state-drafts.ts";
import { checkEntryCount, checkPrimitiveSize, checkPrimitiveType, checkSurvivesSnapshots } from "./storable-values.ts";
import { FLAT_KEYS_MAX, Tracked } from "./tracked-objects.ts";
import { hashPrimitive, mixHash } from "./write-hash.ts";

/** The first objects that a command reaches are the containers that the next one reaches too. */
const REUSED_DRAFTS_MAX = 6;
/** Saving this many bytes takes about as long as creating one stand-in. */
const BYTES_PER_OBJECT = 512;
/** About what a value takes on the heap, beside its characters or bytes. */
const VALUE_BYTES = 16;

type Properties = Record<string, unknown>;

interface SavedLeaf {
  readonly leaf: object;
  readonly before: object;
  readonly path: number;
}

export class StateJournal implements DraftHost {
  /** Complete after prepare(). */
  hash = 0;
  isOpen = true;
  /** A measure of the time spent on stand-ins, in objects. */
  cost = 0;
  /** False once the command has reached an object, such as a URL, whose changes the journal can neither see nor roll back. */
  isComplete = true;
  /** Whether the state must stay within what the default encoding can store. */
  readonly isStrict: boolean;
  /** Set if the state is tracked. */
  readonly #log: ChangeLog | undefined;
  /** The tracked objects that the command has reached, each followed by its stand-in, unless they are flat. */
  readonly #reached: object[] = [];
  /** The drafts with which that list starts. */
  readonly #firstDrafts: Draft[] = [];
  /** The stand-ins of the objects that are not tracked. */
  #untracked: Map<object, object> | undefined;
  /** The flat objects, each followed by its copy. The map is filled only on demand. */
  #flat: Properties[] = [];
  #originals: Map<object, object> | undefined;
  #leaves: SavedLeaf[] | undefined;
  #written: Draft[] | undefined;
  #fresh: Set<object> | undefined;
  /** What prepare() has found: the target, kind, key and value of each change, and what to store for each fresh object. */
  readonly #changes: unknown[] = [];
  #changesEnd = 0;
  #stored: Map<object, object> | undefined;
  #nextId: number;
  #addedBytes = 0;

  constructor(isStrict: boolean, log?: ChangeLog) {
    this.isStrict = isStrict;
    this.#log = log;
    this.#nextId = log?.nextId ?? 0;
  }

  /**
   * Starts the next command, after a commit or a rollback. No other journal of the state may have been used in between. A draft
   * is kept only if it equals a new one, so that affects no hash.
   */
  reopen(): void {
    const [reached, drafts] = [this.#reached, this.#firstDrafts];
    let kept = 0;
    while (kept < drafts.length && drafts[kept]!.reset()) kept++;
    while (drafts.length > kept) drafts.pop();
    while (reached.length > 2 * kept) reached.pop();
    if (this.#flat.length > 0) this.#flat = [];
    this.#changesEnd = 0;
    this.#untracked = this.#originals = this.#leaves = this.#written = this.#fresh = this.#stored = undefined;
    this.hash = this.cost = this.#addedBytes = 0;
    this.#nextId = this.#log?.nextId ?? 0;
    this.isOpen = this.isComplete = true;
  }

  wrap<T>(value: T, parentPath = 0, key?: unknown): T {
    if (!isObjectValue(value) || this.#fresh?.has(value) === true) return value;
    return (this.#standInOf(value) ?? this.#reach(value, parentPath, key)) as T;
  }

  #standInOf(object: object): object | undefined {
    const slot = Tracked.slotOf(object);
    if (slot < 0) return this.#untracked?.get(object);
    if (slot < this.#flat.length && this.#flat[slot] === object) return this.#flat[slot + 1];
    return slot < this.#reached.length && this.#reached[slot] === object ? this.#reached[slot + 1] : undefined;
  }

  #reach(object: object, parentPath: number, key: unknown): object {
    this.cost++;
    const copy = this.#copyIfFlat(object);
    if (copy !== undefined) return copy;
    const standIn = this.#createStandIn(object, parentPath, key);
    if (Tracked.slotOf(object) < 0) (this.#untracked ??= new Map()).set(object, standIn);
    else Tracked.setSlot(object, this.#reached.push(object, standIn) - 2);
    return standIn;
  }

  #copyIfFlat(object: object): object | undefined {
    if (this.#log === undefined || Object.getPrototypeOf(object) !== Object.prototype) return undefined;
    if (Tracked.sizeOf(object) > FLAT_KEYS_MAX) return undefined;
    let hasValue = false;
    for (const key in object) {
      const value = (object as Properties)[key];
      if (isObjectValue(value)) return undefined;
      hasValue ||= value !== undefined && value !== null;
    }
    // It may be a dictionary of objects. On a copy, the key "__proto__" would lead a command to Object.prototype.
    if (!hasValue) return undefined;
    const copy: Properties = { ...object };
    Tracked.setSlot(object, this.#flat.push(object as Properties, copy) - 2);
    return copy;
  }

  #createStandIn(object: object, parentPath: number, key: unknown): object {
    const kind = kindOfValue(object);
    const path = this.#log === undefined ? hashPrimitive(parentPath, key) : Tracked.idOf(object);
    if (kind === "date" || kind === "bytes")
      (this.#leaves ??= []).push({ leaf: object, before: createShell(object, kind), path });
    if (kind === "other") {
      this.isComplete = false;
      this.#log?.onExposed(object);
    }
    if (kind === "bytes") this.cost += Math.floor((object as ArrayBuffer).byteLength / BYTES_PER_OBJECT);
    const standIn = createDraft(this, object, kind, path);
    const { length } = this.#firstDrafts;
    const isFirst = this.#log !== undefined && path > 0 && length < REUSED_DRAFTS_MAX && 2 * length === this.#reached.length;
    if (isFirst && standIn !== undefined) this.#firstDrafts.push(draftOf(standIn)!);
    return standIn ?? object;
  }

  unwrap<T>(value: T): T {
    if (!isObjectValue(value)) return value;
    const draft = draftOf(value);
    draft?.checkOpen();
    if (draft !== undefined || this.#flat.length === 0) return (draft?.target ?? value) as T;
    const [flat, originals] = [this.#flat, (this.#originals ??= new Map<object, object>())];
    for (let at = 2 * originals.size; at < flat.length; at += 2) originals.set(flat[at + 1]!, flat[at]!);
    return (originals.get(value) ?? value) as T;
  }

  admit<T>(value: T): T {
    if (!isObjectValue(value)) {
      if (this.isStrict) checkPrimitiveType(value);
      return value;
    }
    const object = this.unwrap(value);
    if (this.#standInOf(object) === undefined) (this.#fresh ??= new Set()).add(object);
    return object;
  }

  onFirstWrite(draft: Draft): void {
    draft.isWritten = true;
    // A first push would allocate space for 17.
    if (this.#written === undefined) this.#written = [draft];
    else this.#written.push(draft);
  }

  /** Whether the command has written to the state so far. */
  get hasWrites(): boolean {
    if (this.#written !== undefined || this.#leaves?.some(hasLeafChanged) === true) return true;
    const flat = this.#flat;
    for (let at = 0; at < flat.length; at += 2)
      if (!isFlatEqual(flat[at]!, flat[at + 1]!) || !Object.isExtensible(flat[at + 1])) return true;
    return false;
  }

  /** Throws TypeError or RangeError if the state could no longer be stored. Either commit() or rollBack() must follow. */
  prepare(): void {
    const flat = this.#flat;
    for (let at = 0; at < flat.length; at += 2) if (!isFlatEqual(flat[at]!, flat[at + 1]!)) this.#diff(flat[at]!, flat[at + 1]!);
    if (this.#written !== undefined) for (const draft of this.#written) this.#addChangesOf(draft);
    this.#leaves &&= this.#leaves.filter(hasLeafChanged);
    if (this.#leaves !== undefined) for (const { leaf, path } of this.#leaves) this.#hashLeaf(leaf, path);
    // This also visits the children that it adds.
    this.#stored?.forEach((stored, fresh) => this.#adopt(stored, fresh));
  }

  #addChangesOf(draft: Draft): void {
    const { target, path } = draft;
    if (this.#log !== undefined && draft.growth > 0) {
      const kind = kindOfValue(target);
      checkEntryCount(kind, kind === "object" ? Tracked.idOf(target) && Tracked.sizeOf(target) + draft.growth : draft.size);
    }
    draft.listChanges((change, key, value) => this.#addChange(target, path, change, key, value));
  }

  #diff(original: Properties, copy: Properties): void {
    if (Object.getPrototypeOf(copy) !== Object.prototype)
      throw new TypeError("cannot set the property __proto__ on this part of a machine's state");
    const before = Object.keys(original);
    const after = Object.keys(copy);
    const id = Tracked.idOf(original);
    let kept = 0;
    while (kept < before.length && before[kept] === after[kept]) kept++;
    if (kept < after.length) {
      checkSurvivesSnapshots(copy, kindOfValue(copy), true);
      checkEntryCount("object", after.length);
    }
    // Deleting all later keys, and adding them again, reproduces any order.
    for (let at = kept; at < before.length; at++) this.#addChange(original, id, Change.DELETE, before[at], 0);
    for (let at = 0; at < after.length; at++) {
      const key = after[at]!;
      if (at >= kept || !Object.is(original[key], copy[key])) this.#addChange(original, id, Change.SET, key, copy[key]);
    }
  }

  #addChange(target: object, path: number, change: Change, key: unknown, value: unknown): void {
    this.hash = mixHash(mixHash(this.hash, path), change);
    const storedKey = this.#toStored(key);
    const stored = change === Change.INSERT ? (value as unknown[]).map((each) => this.#toStored(each)) : this.#toStored(value);
    const changes = this.#changes;
    changes[this.#changesEnd++] = target;
    changes[this.#changesEnd++] = change;
    changes[this.#changesEnd++] = storedKey;
    changes[this.#changesEnd++] = stored;
  }

  /** Returns what the state keeps for a value, and hashes it. The contents of a fresh object follow in #adopt(). */
  #toStored(value: unknown): unknown {
    this.#addedBytes += VALUE_BYTES + (typeof value === "string" ? value.length : 0);
    if (!isObjectValue(value)) {
      if (this.isStrict) checkPrimitiveType(value);
      if (this.#log !== undefined) checkPrimitiveSize(value);
      this.hash = hashPrimitive(this.hash, value);
      return value;
    }
    const object = this.unwrap(value);
    const standIn = this.#standInOf(object);
    const stored = standIn === undefined ? (this.#stored?.get(object) ?? this.#createStored(object)) : object;
    const path = this.#log === undefined ? standIn && draftOf(standIn)?.path : Tracked.idOf(stored);
    this.hash = mixHash(this.hash, path ?? 0);
    return stored;
  }

  #createStored(fresh: object): object {
    const kind = kindOfValue(fresh);
    const isTracked = this.#log !== undefined;
    if (this.isStrict) checkSurvivesSnapshots(fresh, kind, isTracked);
    const isPartialView = ArrayBuffer.isView(fresh) && fresh.byteLength !== fresh.buffer.byteLength;
    let stored = fresh;
    if (isTracked) {
      const keys = kind === "object" ? Object.keys(fresh) : undefined;
      checkEntryCount(kind, keys?.length ?? (kind === "array" ? (fresh as unknown[]).length : (fresh as Set<unknown>).size));
      // A spread keeps the object's layout, which adding its properties one by one would not.
      stored = Object.getPrototypeOf(fresh) === Object.prototype ? { ...fresh } : createShell(fresh, kind);
      Tracked.add(stored, this.#nextId++, keys);
    } else if (this.isStrict && isPartialView) stored = createShell(fresh, kind);
    (this.#stored ??= new Map()).set(fresh, stored);
    this.hash = mixHash(this.hash, kind.charCodeAt(0));
    return stored;
  }

  #adopt(stored: object, fresh: object): void {
    const kind = kindOfValue(stored);
    const toStored = (child: unknown): unknown => this.#toStored(child);
    if (kind === "date" || kind === "bytes") this.#hashLeaf(stored, 0);
    else if (kind === "map" || kind === "set") {
      const entries = stored === fresh ? [...(fresh as Set<unknown>)] : fresh;
      (stored as Set<unknown>).clear();
      fillShell(stored, entries, toStored);
    } else if (kind === "array" && stored !== fresh) fillShell(stored, fresh, toStored);
    else if (kind !== "other") {
      // With a codec, an object may be frozen, so nothing is assigned without need.
      for (const key of Object.keys(fresh)) {
        this.hash = hashPrimitive(this.hash, key);
        const child = toStored((fresh as Properties)[key]);
        const isCurrent = Object.is(child, (stored as Properties)[key]) && (child !== undefined || Object.hasOwn(stored, key));
        if (!isCurrent) (stored as Properties)[key] = child;
      }
    }
  }

  #hashLeaf(leaf: object, path: number): void {
    const bytes = kindOfValue(leaf) === "date" ? undefined : bytesOf(leaf);
    this.#addedBytes += bytes?.length ?? 0;
    this.hash = hashPrimitive(mixHash(this.hash, path), bytes === undefined ? Number(leaf) : zlibCrc32(bytes));
  }

  /** Returns whether the state has changed. */
  commit(): boolean {
    const [log, changes] = [this.#log, this.#changes];
    this.#close();
    for (let at = 0; at < this.#changesEnd; at += 4) {
      const [target, change] = [changes[at] as object, changes[at + 1] as Change];
      if (log === undefined) applyChange(target, change, changes[at + 2], changes[at + 3]);
      else log.apply(target, change, changes[at + 2], changes[at + 3]);
    }
    if (this.#leaves !== undefined) for (const { leaf, before } of this.#leaves) log?.onFilled(leaf, before);
    log?.onCommit(this.#nextId, this.#addedBytes);
    // A delta would lack the changes that the journal has not seen.
    if (!this.isComplete) log?.forget();
    return !this.isComplete || this.#changesEnd > 0 || (this.#leaves?.length ?? 0) > 0;
  }

  rollBack(): void {
    this.#close();
    // In reverse, because with a codec two views may overlap.
    for (let saved; (saved = this.#leaves?.pop()) !== undefined;) {
      if (!hasLeafChanged(saved)) continue;
      if (kindOfValue(saved.leaf) === "date") (saved.leaf as Date).setTime(Number(saved.before));
      else bytesOf(saved.leaf).set(bytesOf(saved.before));
    }
  }

  #close(): void {
    this.isOpen = false;
    if (this.#written !== undefined) for (const draft of this.#written) draft.undo();
  }
}

function hasLeafChanged({ leaf, before }: SavedLeaf): boolean {
  return kindOfValue(leaf) === "date" ? !Object.is(Number(leaf), Number(before)) : !bytesOf(leaf).equals(bytesOf(before));
}

/** The keys and values of one flat object. */
const properties: unknown[] = [];

/** Also compares the order of the keys. A loop reads the properties of its own object several times as fast as another's. */
function isFlatEqual(original: Properties, copy: Properties): boolean {
  let [length, at] = [0, 0];
  for (const key in original) {
    properties[length++] = key;
    properties[length++] = original[key];
  }
  for (const key in copy) if (at === length || key !== properties[at++] || !Object.is(copy[key], properties[at++])) return false;
  return at === length && Object.getPrototypeOf(copy) === Object.prototype;
}
