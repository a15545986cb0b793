/**
 * Carries the fields that a schema strips through an update. During a rolling deployment they belong
 * to a newer version of the application, and the older one must not erase them.
 *
 * All documents here are in their stored form, as the codec decodes them.
 */
import type { ValueIssue } from "../../../errors.ts";
import { isPlain, isSameDocument } from "./plain-document.ts";

type Path = readonly (string | number)[];

/** Limits the validations that one update spends on fields that a transform may have consumed. */
const PROBES_MAX = 256;

/** The unknown fields cannot be placed in the updated document. */
export class AmbiguousUpdate extends Error {
  readonly issue: ValueIssue;

  constructor(path: Path, reason: string) {
    super(reason);
    const advice = "make the schema keep unknown fields, or replace the whole document with put()";
    this.issue = {
      path,
      message: `the update could erase stored fields that the schema does not know, because ${reason}: ${advice}`,
    };
  }
}

/** Resolves with the schema's output, or with undefined if the document is invalid. */
export type Parse = (document: unknown) => Promise<{ readonly value: unknown } | undefined>;

/**
 * Returns `updated` with the unknown fields of `stored`, or undefined if there are none. Throws
 * AmbiguousUpdate.
 */
export async function withUnknownFields(stored: unknown, updated: unknown, parse: Parse): Promise<object | undefined> {
  const known = await withoutUnknownFields(stored, updated, parse);
  return known === stored ? undefined : (merge({ stored, known, updated }, []) as object);
}

function childOf(parent: unknown, step: string | number): unknown {
  return isPlain(parent) && Object.hasOwn(parent, step) ? parent[step] : undefined;
}

/**
 * Returns the paths of the fields of `stored` that neither of the other documents has. With
 * `isDeep`, it also returns the paths of the fields inside those.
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

/** Returns a copy without these fields. It shares the parts that lose nothing. */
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
 * A field that is missing from the schema's output was either stripped or consumed by a transform.
 * It was stripped if the output is the same without it.
 */
async function withoutUnknownFields(stored: unknown, updated: unknown, parse: Parse): Promise<unknown> {
  const output = await parse(stored);
  const parsesAlike = async (document: unknown): Promise<boolean> => isSameDocument(await parse(document), output);
  const missing = missingFields(stored, [output?.value], [], false);
  if (missing.length === 0) return stored;
  const stripped = without(stored, missing);
  if (await parsesAlike(stripped)) return stripped;

  const suspects = missingFields(stored, [output?.value, updated], [], true);
  if (suspects.length > PROBES_MAX) throw new AmbiguousUpdate([], "the schema transforms too many fields");
  if (suspects.length > 0 && !(await parsesAlike(stored))) throw new AmbiguousUpdate([], "the schema's output is not repeatable");
  const unknown: Path[] = [];
  for (const path of suspects) if (await parsesAlike(without(stored, [...unknown, path]))) unknown.push(path);
  return without(stored, unknown);
}

/** One position of the document: as stored, without its unknown fields, and after the update. */
interface Versions {
  readonly stored: unknown;
  readonly known: unknown;
  readonly updated: unknown;
}

function merge({ stored, known, updated }: Versions, path: Path): unknown {
  // An update that replaces an object by something else removes all that was inside it.
  if (stored === known || !isPlain(stored) || !isPlain(updated) || Array.isArray(stored) !== Array.isArray(updated))
    return updated;
  if (Array.isArray(stored)) return mergeElements(stored, known as unknown[], updated as unknown as unknown[], path);
  const unknown = Object.entries(stored).filter(([name]) => !Object.hasOwn(known as object, name));
  const merged = Object.entries(updated).map(([name, value]) => {
    const isKnown = Object.hasOwn(known as object, name);
    return [
      name,
      isKnown ? merge({ stored: stored[name], known: childOf(known, name), updated: value }, [...path, name]) : value,
    ];
  });
  return Object.fromEntries([...unknown, ...merged]);
}

/** Elements have no identity but their content, so only unchanged ones can keep their unknown fields. */
function mergeElements(
  stored: readonly unknown[],
  known: readonly unknown[],
  updated: readonly unknown[],
  path: Path,
): unknown[] {
  if (known.every((element, at) => isSameDocument(element, updated[at]))) return [...stored, ...updated.slice(known.length)];
  const unmatched = new Set(known.keys());
  let hasNewElement = false;
  const merged = updated.map((element) => {
    const [first, ...others] = [...unmatched].filter((at) => isSameDocument(known[at], element));
    hasNewElement ||= first === undefined;
    if (first === undefined) return element;
    if (others.some((at) => !isSameDocument(stored[at], stored[first])))
      throw new AmbiguousUpdate(path, "elements of this array differ only in such fields");
    unmatched.delete(first);
    return stored[first];
  });
  if (hasNewElement && [...unmatched].some((at) => stored[at] !== known[at]))
    throw new AmbiguousUpdate(path, "an element of this array that has such fields was changed or replaced");
  return merged;
}
