/** Builds a graph of objects from the lines of graph-encoder.ts, one line at a time and without recursion. */
import { dateOf } from "../../../host/time/clock.ts";
import { bytesOf, createBytes, isObjectValue, kindOfValue, parseValue } from "./machine-values.ts";
import { Change } from "./state-changes.ts";
import { Tracked } from "./tracked-objects.ts";

/** A single map would block the event loop whenever it grows, and holds at most 16 million entries. */
const IDS_PER_PAGE = 8_192;

export class GraphDecoder {
  root: unknown;
  readonly #tracks: boolean;
  readonly #pages = new Map<number, Map<number, object>>();

  /** With `tracks`, the objects keep their IDs. */
  constructor(tracks: boolean) {
    this.#tracks = tracks;
  }

  /** Applies a parsed line. */
  apply(line: readonly unknown[]): void {
    let targetId = 0;
    let target: object | undefined;
    for (let at = 0; at < line.length; at += 4) {
      const change = line[at] as Change;
      const key = this.#valueOf(line[at + 2]);
      const token = line[at + 3];
      const value = change === Change.INSERT ? (token as unknown[]).map((each) => this.#valueOf(each)) : this.#valueOf(token);
      if (line[at + 1] !== targetId) target = this.#objectOf((targetId = line[at + 1] as number));
      if (change === Change.ROOT) this.root = value;
      // The base lacks an object only if a query has escaped its check, and removed it. That must not make the state unloadable.
      else if (target === undefined) continue;
      else if (change !== Change.FILL) Tracked.change(target, change, key, value);
      else if (kindOfValue(target) === "date") (target as Date).setTime(value as number);
      else bytesOf(target).write(value as string, key as number, "base64");
    }
  }

  #valueOf(token: unknown): unknown {
    if (!isObjectValue(token)) return token;
    const items = token as readonly unknown[];
    const id = items[0];
    if (typeof id !== "number")
      return id === "undefined" ? undefined : id === "number" ? Number(items[1]) : BigInt(items[1] as string);
    if (items.length === 1) return this.#objectOf(id);
    const isInline = isObjectValue(items[1]);
    const object = isInline ? (items[1] as object) : createDeclared(items);
    this.#pageOf(id).set(id, object);
    if (this.#tracks && id > 0) Tracked.add(object, id, isInline ? Object.keys(object) : undefined);
    return object;
  }

  #objectOf(id: number): object | undefined {
    return this.#pageOf(id).get(id);
  }

  #pageOf(id: number): Map<number, object> {
    const number = Math.floor(id / IDS_PER_PAGE);
    let page = this.#pages.get(number);
    if (page === undefined) this.#pages.set(number, (page = new Map()));
    return page;
  }
}

function createDeclared([, kind, detail, byteLength]: readonly unknown[]): object {
  switch (kind) {
    case "object":
      return {};
    case "dictionary":
      return Object.create(null) as object;
    case "array":
      return [];
    case "map":
      return new Map();
    case "set":
      return new Set();
    case "date":
      return dateOf(0);
    case "bytes":
      return createBytes(detail as string, new ArrayBuffer(byteLength as number));
    case "other":
      return parseValue(detail as string) as object;
    default:
      throw new TypeError(`unknown kind of object: ${String(kind)}`);
  }
}

/** Decodes all the lines of one value. */
export function decodeGraph(text: string): unknown {
  const decoder = new GraphDecoder(false);
  for (const line of text.trimEnd().split("\n")) decoder.apply(JSON.parse(line) as unknown[]);
  return decoder.root;
}
