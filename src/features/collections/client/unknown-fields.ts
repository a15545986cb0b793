/**
 * Preserves fields that a schema strips across an update. During a rolling deployment they belong
 * to a newer version of the application, and the older version must not erase them.
 *
 * All documents here are in their stored form, as decoded by the codec.
 */
import { isDeepStrictEqual, inspect } from "node:util";
import type { ValueIssue } from "../../../errors.ts";

/**
 * Maximum number of validations per update spent probing fields that a schema transform may have
 * consumed. Each probe validates the whole document.
 */
const UNKNOWN_FIELD_PROBES_MAX = 256;

type Path = readonly (string | number)[];

/** Thrown when it is unclear where the unknown fields belong in the updated document. */
export class AmbiguousUpdateError extends Error {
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
 * AmbiguousUpdateError.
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
  return isPlainContainer(parent) && Object.hasOwn(parent, step) ? parent[step] : undefined;
}

/**
 * Returns the paths of fields in `stored` that none of `others` has. With `isDeep`, also includes
 * their nested fields.
 */
function missingFields(stored: unknown, others: readonly unknown[], path: Path, isDeep: boolean): Path[] {
  if (!isPlainContainer(stored)) return [];
  return Object.entries(stored).flatMap(([name, value]) => {
    const step = Array.isArray(stored) ? Number(name) : name;
    const inner = others.map((other) => childOf(other, step));
    const isMissing =
      typeof step === "string" && others.every((other) => !isPlainContainer(other) || !Object.hasOwn(other, step));
    if (isMissing && !isDeep) return [[...path, step]];
    return [...(isMissing ? [[...path, step]] : []), ...missingFields(value, inner, [...path, step], isDeep)];
  });
}

/** Returns a copy without the given fields, sharing unaffected subtrees. */
function omitPaths(document: unknown, paths: readonly Path[]): unknown {
  if (paths.length === 0 || !isPlainContainer(document)) return document;
  const pathsByChild = new Map<string, Path[]>();
  for (const [step, ...rest] of paths) pathsByChild.getOrInsert(String(step), []).push(rest);
  const remaining = Object.entries(document)
    .filter(([name]) => pathsByChild.get(name)?.some((rest) => rest.length === 0) !== true)
    .map(([name, value]) => [name, omitPaths(value, pathsByChild.get(name) ?? [])] as const);
  return Array.isArray(document) ? remaining.map(([, value]) => value) : Object.fromEntries(remaining);
}

/**
 * Compares `candidate` with `first`, ignoring positions where `first` and `second` differ, such as
 * random defaults.
 */
function matchesStableFields(candidate: unknown, first: unknown, second: unknown): boolean {
  if (isSameDocument(first, second)) return isSameDocument(candidate, first);
  if (!isPlainContainer(first) || !isPlainContainer(second)) return true;
  if (!isPlainContainer(candidate)) return false;
  return Object.keys({ ...first, ...candidate }).every((name) => matchesStableFields(candidate[name], first[name], second[name]));
}

/**
 * A field missing from the schema's output was either stripped or consumed by a transform. It was
 * stripped if removing it leaves the output unchanged.
 */
async function withoutUnknownFields(stored: unknown, updated: unknown, parse: Parse): Promise<unknown> {
  const output = await parse(stored);
  const missing = missingFields(stored, [output?.value], [], false);
  if (missing.length === 0) return stored;
  const secondOutput = await parse(stored);
  const parsesIdentically = async (document: unknown): Promise<boolean> =>
    matchesStableFields(await parse(document), output, secondOutput);
  const stripped = omitPaths(stored, missing);
  if (await parsesIdentically(stripped)) return stripped;

  const candidatePaths = missingFields(stored, [output?.value, updated], [], true);
  if (candidatePaths.length > UNKNOWN_FIELD_PROBES_MAX)
    throw new AmbiguousUpdateError([], "the schema transforms too many fields");
  const unknown: Path[] = [];
  for (const path of candidatePaths) if (await parsesIdentically(omitPaths(stored, [...unknown, path]))) unknown.push(path);
  return omitPaths(stored, unknown);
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
  readonly #canonicalCache = new Map<unknown, string>();
  /** Objects with unknown fields that were changed or moved, keyed by content. */
  readonly #displaced = new Map<string, Path>();
  /** Contents of the objects that are new at their position. */
  readonly #added = new Set<string>();

  merge(versions: Versions, path: Path): unknown {
    const { stored, known, updated } = versions;
    if (this.#unchangedForms(versions).includes(this.#canonicalize(updated)))
      return stored === known ? updated : this.#overlay(versions);
    if (!isPlainContainer(stored) || !isPlainContainer(updated) || Array.isArray(stored) !== Array.isArray(updated)) {
      // Replacing an object with something else removes everything inside it.
      this.#onRemoved(versions, path);
      this.#onAdded(updated);
      return updated;
    }
    if (Array.isArray(stored)) return this.#mergeElements(versions, path);
    this.#added.add(this.#canonicalize(updated));
    if (stored !== known) for (const form of this.#unchangedForms(versions)) this.#displaced.set(form, path);
    for (const name of Object.keys(known as object))
      if (!Object.hasOwn(updated, name)) this.#onRemoved(versionsAt(versions, name), [...path, name]);
    return withChildren(versions, (child, name) => this.merge(child, [...path, name]));
  }

  /**
   * Unknown fields are tied to a position. If their object now appears elsewhere, they may belong
   * there instead.
   */
  checkMoves(): void {
    for (const [canonical, path] of this.#displaced)
      if (canonical !== "{}" && this.#added.has(canonical))
        throw new AmbiguousUpdateError(path, "this object has unknown fields and appears to have moved");
  }

  /** Adds the unknown fields back to a subtree that the update left unchanged. */
  #overlay(versions: Versions): unknown {
    const { stored, known, updated } = versions;
    if (stored === known || !isPlainContainer(updated)) return updated;
    if (Array.isArray(updated)) return updated.map((element, i) => this.#overlay(versionsAt(versions, i, element)));
    return withChildren(versions, (child) => this.#overlay(child));
  }

  /** Array elements are identified only by content, so only unchanged ones can keep their unknown fields. */
  #mergeElements(versions: Versions, path: Path): unknown[] {
    const oldElements = (versions.known as unknown[]).map((_, i) => versionsAt(versions, i));
    const updated = versions.updated as unknown[];
    const isAppend = oldElements.every((old, i) => this.#unchangedForms(old).includes(this.#canonicalize(updated[i])));
    const byContent = new Map<string, Versions[]>();
    for (const old of oldElements.toReversed())
      for (const form of this.#unchangedForms(old)) byContent.getOrInsert(form, []).push(old);
    const ambiguousForms = new Set<string>();
    for (const [form, duplicates] of byContent)
      if (new Set(duplicates.map(({ stored, known }) => stored !== known && this.#canonicalize(stored))).size > 1)
        ambiguousForms.add(form);
    const unmatched = new Set(oldElements);
    let hasNewElement = false;
    const merged = updated.map((element) => {
      const canonical = this.#canonicalize(element);
      if (!isAppend && ambiguousForms.has(canonical))
        throw new AmbiguousUpdateError(path, "elements of this array differ only in unknown fields");
      const candidates = byContent.get(canonical) ?? [];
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
        throw new AmbiguousUpdateError(path, "an array element with unknown fields was changed or replaced");
      this.#onRemoved(old, path);
    }
    return merged;
  }

  #onRemoved(versions: Versions, path: Path): void {
    if (versions.stored === versions.known || !isPlainContainer(versions.known)) return;
    for (const form of this.#unchangedForms(versions)) this.#displaced.set(form, path);
    for (const name of Object.keys(versions.known)) this.#onRemoved(versionsAt(versions, name), [...path, name]);
  }

  #onAdded(value: unknown): void {
    if (!isPlainContainer(value)) return;
    this.#added.add(this.#canonicalize(value));
    for (const child of Object.values(value)) this.#onAdded(child);
  }

  /** Returns the canonical forms that an unchanged subtree can have after the update. */
  #unchangedForms({ known, normalized }: Versions): readonly string[] {
    return [...new Set([known, normalized ?? known].map((value) => this.#canonicalize(value)))];
  }

  /** Returns a canonical string that is equal for equal documents. */
  #canonicalize(value: unknown): string {
    if (typeof value === "string") return JSON.stringify(value);
    if (typeof value !== "object" || value === null) return `${typeof value} ${String(value)}`;
    let canonical = this.#canonicalCache.get(value);
    if (canonical !== undefined) return canonical;
    if (Array.isArray(value)) canonical = `[${value.map((element) => this.#canonicalize(element)).join()}]`;
    else if (!isPlainContainer(value))
      canonical = inspect(value, { depth: null, maxArrayLength: null, maxStringLength: null, sorted: true });
    else {
      const names = Object.keys(value).filter((name) => value[name] !== undefined);
      canonical = `{${names
        .toSorted()
        .map((name) => `${JSON.stringify(name)}:${this.#canonicalize(value[name])}`)
        .join()}}`;
    }
    this.#canonicalCache.set(value, canonical);
    return canonical;
  }
}

/** Returns the updated object with each field mapped, plus the stored object's unknown fields. */
function withChildren(versions: Versions, map: (child: Versions, name: string) => unknown): object {
  const isKnown = (name: string): boolean => Object.hasOwn(versions.known as object, name);
  const unknown = Object.entries(versions.stored as object).filter(([name]) => !isKnown(name));
  const updatedFields = Object.entries(versions.updated as object).map(([name, value]) => {
    const child = versionsAt(versions, name, value);
    return [name, map(isKnown(name) ? child : { ...child, stored: undefined }, name)];
  });
  return Object.fromEntries([...unknown, ...updatedFields]);
}

/** An undefined property counts as missing, because JSON omits it. */
export function isSameDocument(a: unknown, b: unknown): boolean {
  if (isDeepStrictEqual(a, b)) return true;
  if (!isPlainContainer(a) || !isPlainContainer(b) || Array.isArray(a) !== Array.isArray(b)) return false;
  return Object.keys({ ...a, ...b }).every((name) => isSameDocument(a[name], b[name]));
}

/** Returns whether the value is an array or a plain object. */
export function isPlainContainer(value: unknown): value is Record<string, unknown> {
  if (typeof value !== "object" || value === null) return false;
  const prototype: unknown = Object.getPrototypeOf(value);
  return Array.isArray(value) || prototype === null || Object.getPrototypeOf(prototype) === null;
}
