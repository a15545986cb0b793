/**
 * Preserves fields that a schema strips across an update. During a rolling deployment they belong
 * to a newer version of the application, and the older version must not erase them.
 *
 * All documents here are in their stored form, as decoded by the codec.
 */
import { inspect } from "node:util";
import type { ValueIssue } from "../../../errors.ts";
import { isPlain, isSameDocument } from "./plain-document.ts";

type Path = readonly (string | number)[];

/** Maximum validations per update spent probing fields that a transform may have consumed. */
const PROBES_MAX = 256;

/** Thrown when it is unclear where the unknown fields belong in the updated document. */
export class AmbiguousUpdate extends Error {
  readonly issue: ValueIssue;

  constructor(path: Path, reason: string) {
    super(reason);
    const advice = "make the schema keep unknown fields, or replace the whole document with put()";
    this.issue = {
      path,
      message: `update could erase stored fields that are unknown to the schema, because ${reason}: ${advice}`,
    };
  }
}

/** Resolves with the schema's output, or with undefined if the document is invalid. */
export type Parse = (document: unknown) => Promise<{ readonly value: unknown } | undefined>;

export interface Update {
  readonly stored: unknown;
  /** The schema's output for `stored`. Unless the schema has a transform, a no-op update stores this. */
  readonly normalized: unknown;
  readonly updated: unknown;
}

/**
 * Returns `updated` plus the unknown fields of `stored`, or undefined if there are none. Throws
 * AmbiguousUpdate.
 */
export async function withUnknownFields(update: Update, parse: Parse): Promise<object | undefined> {
  const known = await withoutUnknownFields(update.stored, update.updated, parse);
  if (known === update.stored) return undefined;
  const merger = new Merger();
  const merged = merger.merge({ ...update, known }, []);
  merger.checkMoves();
  return merged as object;
}

function childOf(parent: unknown, step: string | number): unknown {
  return isPlain(parent) && Object.hasOwn(parent, step) ? parent[step] : undefined;
}

/**
 * Returns the paths of fields in `stored` that none of `others` has. With `isDeep`, also includes
 * their nested fields.
 */
function missingFields(stored: unknown, others: readonly unknown[], path: Path, isDeep: boolean): Path[] {
  if (!isPlain(stored)) return [];
  return Object.entries(stored).flatMap(([name, value]) => {
    const step = Array.isArray(stored) ? Number(name) : name;
    const inner = others.map((other) => childOf(other, step));
    const isMissing = typeof step === "string" && others.every((other) => !isPlain(other) || !Object.hasOwn(other, step));
    if (isMissing && !isDeep) return [[...path, step]];
    return [...(isMissing ? [[...path, step]] : []), ...missingFields(value, inner, [...path, step], isDeep)];
  });
}

/** Returns a copy without the given fields, sharing unaffected subtrees. */
function without(document: unknown, paths: readonly Path[]): unknown {
  if (paths.length === 0 || !isPlain(document)) return document;
  const below = new Map<string, Path[]>();
  for (const [step, ...rest] of paths) {
    const list = below.get(String(step)) ?? [];
    list.push(rest);
    below.set(String(step), list);
  }
  const kept = Object.entries(document)
    .filter(([name]) => below.get(name)?.some((rest) => rest.length === 0) !== true)
    .map(([name, value]) => [name, without(value, below.get(name) ?? [])] as const);
  return Array.isArray(document) ? kept.map(([, value]) => value) : Object.fromEntries(kept);
}

/**
 * Compares `candidate` with `one`, ignoring positions where `one` and `other` differ, such as
 * random defaults.
 */
function agrees(candidate: unknown, one: unknown, other: unknown): boolean {
  if (isSameDocument(one, other)) return isSameDocument(candidate, one);
  if (!isPlain(one) || !isPlain(other)) return true;
  if (!isPlain(candidate)) return false;
  return Object.keys({ ...one, ...candidate }).every((name) => agrees(candidate[name], one[name], other[name]));
}

/**
 * A field missing from the schema's output was either stripped or consumed by a transform. It was
 * stripped if removing it leaves the output unchanged.
 */
async function withoutUnknownFields(stored: unknown, updated: unknown, parse: Parse): Promise<unknown> {
  const output = await parse(stored);
  const missing = missingFields(stored, [output?.value], [], false);
  if (missing.length === 0) return stored;
  const again = await parse(stored);
  const parsesAlike = async (document: unknown): Promise<boolean> => agrees(await parse(document), output, again);
  const stripped = without(stored, missing);
  if (await parsesAlike(stripped)) return stripped;

  const suspects = missingFields(stored, [output?.value, updated], [], true);
  if (suspects.length > PROBES_MAX) throw new AmbiguousUpdate([], "the schema transforms too many fields");
  const unknown: Path[] = [];
  for (const path of suspects) if (await parsesAlike(without(stored, [...unknown, path]))) unknown.push(path);
  return without(stored, unknown);
}

/**
 * The versions of one position in the document. `known` is `stored` minus its unknown fields, or
 * the same object if it has none.
 */
interface Versions extends Update {
  readonly known: unknown;
}

function versionsAt({ stored, known, normalized }: Versions, step: string | number, updated?: unknown): Versions {
  return { stored: childOf(stored, step), known: childOf(known, step), normalized: childOf(normalized, step), updated };
}

class Merger {
  readonly #texts = new Map<unknown, string>();
  /** Objects with unknown fields that were changed or moved, keyed by content. */
  readonly #displaced = new Map<string, Path>();
  /** Contents of the objects that are new at their position. */
  readonly #arrived = new Set<string>();

  merge(versions: Versions, path: Path): unknown {
    const { stored, known, updated } = versions;
    if (this.#formsOf(versions).includes(this.#textOf(updated))) return stored === known ? updated : this.#overlay(versions);
    if (!isPlain(stored) || !isPlain(updated) || Array.isArray(stored) !== Array.isArray(updated)) {
      // Replacing an object with something else removes everything inside it.
      this.#onRemoved(versions, path);
      this.#onAdded(updated);
      return updated;
    }
    if (Array.isArray(stored)) return this.#mergeElements(versions, path);
    this.#arrived.add(this.#textOf(updated));
    if (stored !== known) for (const form of this.#formsOf(versions)) this.#displaced.set(form, path);
    for (const name of Object.keys(known as object))
      if (!Object.hasOwn(updated, name)) this.#onRemoved(versionsAt(versions, name), [...path, name]);
    return withChildren(versions, (child, name) => this.merge(child, [...path, name]));
  }

  /**
   * Unknown fields are tied to a position. If their object now appears elsewhere, they may belong
   * there instead.
   */
  checkMoves(): void {
    for (const [text, path] of this.#displaced)
      if (text !== "{}" && this.#arrived.has(text))
        throw new AmbiguousUpdate(path, "this object has unknown fields and appears to have moved");
  }

  /** Adds the unknown fields back to a subtree that the update left unchanged. */
  #overlay(versions: Versions): unknown {
    const { stored, known, updated } = versions;
    if (stored === known || !isPlain(updated)) return updated;
    if (Array.isArray(updated)) return updated.map((element, at) => this.#overlay(versionsAt(versions, at, element)));
    return withChildren(versions, (child) => this.#overlay(child));
  }

  /** Array elements are identified only by content, so only unchanged ones can keep their unknown fields. */
  #mergeElements(versions: Versions, path: Path): unknown[] {
    const before = (versions.known as unknown[]).map((_, at) => versionsAt(versions, at));
    const updated = versions.updated as unknown[];
    const isAppend = before.every((old, at) => this.#formsOf(old).includes(this.#textOf(updated[at])));
    const byContent = new Map<string, Versions[]>();
    for (const old of before.toReversed())
      for (const form of this.#formsOf(old)) (byContent.get(form) ?? byContent.set(form, []).get(form)!).push(old);
    const mixed = new Set<string>();
    for (const [form, alike] of byContent)
      if (new Set(alike.map(({ stored, known }) => stored !== known && this.#textOf(stored))).size > 1) mixed.add(form);
    const unmatched = new Set(before);
    let hasNewElement = false;
    const merged = updated.map((element) => {
      const text = this.#textOf(element);
      if (!isAppend && mixed.has(text)) throw new AmbiguousUpdate(path, "elements of this array differ only in unknown fields");
      const candidates = byContent.get(text) ?? [];
      while (candidates.length > 0) {
        const old = candidates.pop()!;
        if (unmatched.delete(old)) return this.#overlay({ ...old, updated: element });
      }
      hasNewElement = true;
      this.#onAdded(element);
      return element;
    });
    for (const old of unmatched) {
      if (hasNewElement && old.stored !== old.known)
        throw new AmbiguousUpdate(path, "an array element with unknown fields was changed or replaced");
      this.#onRemoved(old, path);
    }
    return merged;
  }

  #onRemoved(versions: Versions, path: Path): void {
    if (versions.stored === versions.known || !isPlain(versions.known)) return;
    for (const form of this.#formsOf(versions)) this.#displaced.set(form, path);
    for (const name of Object.keys(versions.known)) this.#onRemoved(versionsAt(versions, name), [...path, name]);
  }

  #onAdded(value: unknown): void {
    if (!isPlain(value)) return;
    this.#arrived.add(this.#textOf(value));
    for (const child of Object.values(value)) this.#onAdded(child);
  }

  /** Returns the canonical forms that an unchanged subtree can have after the update. */
  #formsOf({ known, normalized }: Versions): readonly string[] {
    return [...new Set([known, normalized ?? known].map((value) => this.#textOf(value)))];
  }

  /** Returns a canonical string that is equal for equal documents. */
  #textOf(value: unknown): string {
    if (typeof value === "string") return JSON.stringify(value);
    if (typeof value !== "object" || value === null) return `${typeof value} ${String(value)}`;
    let text = this.#texts.get(value);
    if (text !== undefined) return text;
    if (Array.isArray(value)) text = `[${value.map((element) => this.#textOf(element)).join()}]`;
    else if (!isPlain(value)) text = inspect(value, { depth: null, maxArrayLength: null, maxStringLength: null, sorted: true });
    else {
      const names = Object.keys(value).filter((name) => value[name] !== undefined);
      text = `{${names
        .toSorted()
        .map((name) => `${JSON.stringify(name)}:${this.#textOf(value[name])}`)
        .join()}}`;
    }
    this.#texts.set(value, text);
    return text;
  }
}

/** Returns the updated object with each field mapped, plus the stored object's unknown fields. */
function withChildren(versions: Versions, map: (child: Versions, name: string) => unknown): object {
  const isKnown = (name: string): boolean => Object.hasOwn(versions.known as object, name);
  const unknown = Object.entries(versions.stored as object).filter(([name]) => !isKnown(name));
  const own = Object.entries(versions.updated as object).map(([name, value]) => {
    const child = versionsAt(versions, name, value);
    return [name, map(isKnown(name) ? child : { ...child, stored: undefined }, name)];
  });
  return Object.fromEntries([...unknown, ...own]);
}
