/** What the handlers of the dashboard's calls share: their types, and the validation and encoding of their data. */
import type { Client } from "../../client/client.ts";
import type { Key, KeyRange } from "../../client/kv.ts";
import { mapKey, mapKeyToBytes } from "../../core/bytes.ts";
import { AFTER_ALL_KEYS, type Span } from "../../core/key-spans.ts";
import { isKeyBound } from "../../core/kv/auth/grants.ts";
import { KEY_BYTES_MAX } from "../../core/limits.ts";
import type { Engine } from "../../engine/engine.ts";
import { EngineError, invalidArgument, blameArgument } from "../../errors.ts";
import { encodeText } from "../../host/text.ts";
import { parseJson } from "../../wire/codec/json-codec.ts";
import type { Base64, ByteString } from "../protocol.ts";
import { permittedSpans } from "../../core/kv/auth/authorizer.ts";
import type { Caller } from "../../core/kv/auth/caller.ts";
import { internalsOf } from "../../engine/engine-internals.ts";

/** Maximum number of JSON values in a call, which bounds the cost of parsing it. */
const DASHBOARD_BODY_FIELDS_MAX = 16;

/** The user of the dashboard. */
export interface Viewer {
  readonly caller: Caller;
  /** Authorizes and audits each call as `caller`. The dashboard itself decides nothing but `isReadOnly`. */
  readonly client: Client;
  readonly isReadOnly: boolean;
}

export interface HandlerContext extends Viewer {
  readonly engine: Engine;
  /** Aborts when the browser disconnects or the deadline passes. */
  readonly signal: AbortSignal;
}

export type DashboardHandlers<Calls> = {
  readonly [Name in keyof Calls]: Calls[Name] extends [infer Params, infer Result]
    ? (params: CallParams<keyof Params & string>, context: HandlerContext) => Promise<Result>
    : never;
};

/** A part of the dashboard's calls. features/dashboard.ts lists those of the features. */
export interface DashboardFeature<Reads, Writes = unknown> {
  readonly reads: DashboardHandlers<Reads>;
  readonly writes: DashboardHandlers<Writes>;
  /** The calls that read many values at once, of which only a few may run at a time. */
  readonly bulkCalls?: readonly (keyof Reads | keyof Writes)[];
}

export type AnyDashboardFeature = DashboardFeature<any, any>;

/** The untrusted parameters of a call. Every method throws INVALID_ARGUMENT if its parameter is missing or malformed. */
export class CallParams<Name extends string> {
  readonly #values: ReadonlyMap<string, unknown>;

  constructor(body: Uint8Array) {
    const values = blameArgument("body", () => parseJson(Buffer.from(body).toString(), DASHBOARD_BODY_FIELDS_MAX));
    if (typeof values !== "object" || values === null) throw invalidArgument("body", "must be a JSON object");
    this.#values = new Map(Object.entries(values));
  }

  optional<Kind extends "text" | "number" | "key" | "base64">(
    kind: Kind,
    name: Name,
  ): ReturnType<CallParams<Name>[Kind]> | undefined {
    return this.#values.has(name) ? (this[kind](name) as ReturnType<CallParams<Name>[Kind]>) : undefined;
  }

  text(name: Name): string {
    return this.#read(name, "a short string", (value) => typeof value === "string" && value.length <= KEY_BYTES_MAX);
  }

  number(name: Name): number {
    return this.#read(name, "a non-negative integer", (value) => Number.isSafeInteger(value) && (value as number) >= 0);
  }

  flag(name: Name): boolean {
    return this.#read(name, "a boolean", (value) => typeof value === "boolean");
  }

  key(name: Name): Uint8Array {
    return mapKeyToBytes(this.#read(name, `at most ${KEY_BYTES_MAX} bytes`, isKeyBound));
  }

  prefix(name: Name): KeyRange {
    const prefix = this.key(name);
    return prefix.length === 0 ? { all: true } : { prefix };
  }

  base64(name: Name): Uint8Array {
    const text = this.#read<string>(name, "base64", (value) => typeof value === "string");
    const bytes = Buffer.from(text, "base64");
    // Buffer.from() skips invalid characters.
    if (bytes.toString("base64") !== text) throw invalidArgument(name, "must be base64");
    return bytes;
  }

  #read<T>(name: Name, expected: string, isValid: (value: unknown) => boolean): T {
    const value = this.#values.get(name);
    if (!isValid(value)) throw invalidArgument(name, `must be ${expected}`);
    return value as T;
  }
}

export function toByteString(key: Key): ByteString {
  return mapKey(typeof key === "string" ? encodeText(key) : key);
}

export function encodeBase64(bytes: Uint8Array | undefined, maxBytes?: number): Base64 {
  return bytes?.subarray(0, maxBytes).toBase64() ?? "";
}

export function spanToKeyRange([start, end]: Span): KeyRange {
  return { start: mapKeyToBytes(start || "\0"), ...(end === AFTER_ALL_KEYS ? {} : { end: mapKeyToBytes(end) }) };
}

/** The data is no longer what the user saw. */
export function staleViewError(reason: string): EngineError {
  return new EngineError("REJECTED", reason, { reason });
}

/** Returns the keys that the viewer may read or write, according to this member's auth cache. */
export async function findViewerSpans({ engine, caller }: HandlerContext, access: "read" | "write"): Promise<readonly Span[]> {
  const { authCache } = internalsOf(engine)!;
  await authCache.open();
  return authCache.isAdmin(caller) ? [["", AFTER_ALL_KEYS]] : permittedSpans(authCache.authStore, caller, access);
}
