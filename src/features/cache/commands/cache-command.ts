/**
 * The commands of a cache. No result contains a value, so all have the same small one, as their placeholder in a backup requires.
 * A TTL of 0 means none.
 */
import { ByteReader } from "../../../core/byte-reader.ts";
import type { CommandSetDeclaration, ResultBody } from "../../../core/kv/declarations/command-set.ts";
import {
  bytesField,
  choiceField,
  codecOf,
  FLAG,
  integerField,
  listField,
  type Codec,
} from "../../../core/kv/declarations/layout.ts";
import { CACHE_KEY_BYTES_MAX, CACHE_REPORT_KEYS_MAX, CACHE_TTL_MS_MAX, CACHE_VALUE_BYTES_MAX } from "../limits.ts";

/** Append-only. */
export const CACHE_FORMATS = ["text", "json", "bytes"] as const;
export type CacheFormat = (typeof CACHE_FORMATS)[number];

/** No UTF-8 text starts with this byte or a higher one, so such names are free for a cache's own entries. */
export const INTERNAL_NAME_BYTE = 0xfe;

interface KeyedWrite {
  readonly key: Uint8Array;
  /** As in LeasedTarget. It has no effect on the state. */
  readonly holder: number;
}

/** A `claim` other than 0 makes the command apply only while the key has that claim. Any other write to the key ends it. */
interface Conditional extends KeyedWrite {
  readonly claim: number;
}

/** The number in the result of a "set" or a "report". If the caches are crowded, reports of reads are urgent. */
export const SET_STORED = 0;
export const SET_CROWDED = 1;
export const SET_EVICTED = 2;

export interface SetCommand extends Conditional {
  readonly kind: "set";
  readonly ifAbsent: boolean;
  readonly ttlMs: number;
  readonly format: CacheFormat;
  readonly value: Uint8Array;
}

/** Its result's number is the sum. */
export interface IncrementCommand extends KeyedWrite {
  readonly kind: "increment";
  readonly by: number;
  readonly ttlMs: number;
}

/** Counts a client's reads since its last report, and delays the eviction of the entries that it has found. */
export interface ReportCommand {
  readonly kind: "report";
  readonly hits: number;
  readonly misses: number;
  /** No key was read before this time on the cluster's clock. */
  readonly sinceMs: number;
  readonly keys: readonly { readonly key: Uint8Array }[];
}

export type CacheCommand =
  | SetCommand
  | IncrementCommand
  | ReportCommand
  | (Conditional & { readonly kind: "delete" })
  /** Claims a key without a value for a loader, or renews `claim`. Its result's number is the claim. */
  | (Conditional & { readonly kind: "claim" })
  | (KeyedWrite & { readonly kind: "expire"; readonly ttlMs: number })
  /** Moves a value to takenName() of its result's number, from where only the caller reads it. */
  | (KeyedWrite & { readonly kind: "take" })
  /** Removes a bounded number of the entries whose keys start with `key`. Its result's number counts their values. */
  | { readonly kind: "deletePrefix"; readonly key: Uint8Array }
  | { readonly kind: "placeholder" };

export interface CacheResult {
  /**
   * "missed": there was no such entry or claim, or no space for a claim. "exists": the key has a value, or another claim.
   * "again": the command must be repeated to finish. "invalid": the value or the sum is not a safe integer.
   */
  readonly outcome: "done" | "missed" | "exists" | "again" | "invalid";
  readonly number: number;
}

export type CacheResults = Readonly<Record<CacheCommand["kind"], CacheResult>>;

const KEY = bytesField(0, CACHE_KEY_BYTES_MAX);
const TTL = integerField(0, CACHE_TTL_MS_MAX);
const COUNT = integerField(0);
const KEYED = { key: KEY, holder: COUNT };
const INTEGER = integerField(Number.MIN_SAFE_INTEGER);

export const CACHE_RESULT: Codec<CacheResult> = codecOf<CacheResult>({
  outcome: choiceField(["done", "missed", "exists", "again", "invalid"]),
  number: INTEGER,
});

const resultReader = new ByteReader();

function decodeResult(view: DataView, at: number, length: number): CacheResult | undefined {
  return length === 0 ? undefined : CACHE_RESULT.read(resultReader.openAt(view, at, length));
}

/** The audit log has the cache, but never a key or a value. */
const COMMON = {
  featureLevel: 1,
  result: (result: ResultBody) => result.decodeBody(decodeResult),
  permissions: "readWrite",
} as const;
const REMOVING = { ...COMMON, growth: "none", countsTowardRate: false } as const;
const WRITING = {
  ...COMMON,
  growth: "record",
  countsTowardRate: true,
  isValid: ({ key }: { readonly key: Uint8Array }) => isCacheKey(key),
} as const;

export const CACHE_COMMANDS: CommandSetDeclaration<CacheCommand, CacheResults> = {
  opcode: 22,
  name: "cache",
  noun: "cache",
  overheadBytes: 0,
  isLeased: true,
  leasedTarget: (command) =>
    "key" in command
      ? { name: command.key, isPrefix: command.kind === "deletePrefix", holder: "holder" in command ? command.holder : 0 }
      : undefined,
  hasOwnSizeLimit: true,
  placeholder: { kind: "placeholder" },
  rejections: {},
  commands: {
    placeholder: { ...REMOVING, code: 0, countsTowardRate: true, layout: {}, audit: { operation: "CachePlaceholder" } },
    set: {
      ...WRITING,
      code: 1,
      isHot: true,
      layout: {
        ...KEYED,
        claim: COUNT,
        ifAbsent: FLAG,
        ttlMs: TTL,
        format: choiceField(CACHE_FORMATS),
        value: bytesField(0, CACHE_VALUE_BYTES_MAX),
      },
      audit: { operation: "CacheSet" },
    },
    delete: { ...REMOVING, code: 2, layout: { ...KEYED, claim: COUNT }, audit: { operation: "CacheDelete" } },
    increment: { ...WRITING, code: 3, layout: { ...KEYED, by: INTEGER, ttlMs: TTL }, audit: { operation: "CacheIncrement" } },
    expire: { ...WRITING, code: 4, layout: { ...KEYED, ttlMs: TTL }, audit: { operation: "CacheExpire" } },
    take: { ...WRITING, code: 5, layout: { ...KEYED }, audit: { operation: "CacheTake" } },
    deletePrefix: { ...REMOVING, code: 6, layout: { key: KEY }, audit: { operation: "CacheDeletePrefix" } },
    claim: { ...WRITING, code: 7, layout: { ...KEYED, claim: COUNT }, audit: { operation: "CacheClaim" } },
    report: {
      ...COMMON,
      code: 8,
      growth: "none",
      countsTowardRate: true,
      layout: { hits: COUNT, misses: COUNT, sinceMs: COUNT, keys: listField(CACHE_REPORT_KEYS_MAX, { key: KEY }) },
      audit: { operation: "CacheReport", isRoutine: true },
    },
  },
};

export function isCacheKey(name: Uint8Array): boolean {
  return name.length === 0 || name[0]! < INTERNAL_NAME_BYTE;
}

/** Returns the name of a taken value, with one character per byte. */
export function takenName(number: number): string {
  return `${String.fromCharCode(INTERNAL_NAME_BYTE)}${number}`;
}
