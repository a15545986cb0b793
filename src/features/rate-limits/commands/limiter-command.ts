/**
 * The commands of a rate limiter. It has no stored settings. Each command brings its own, so they can differ by key or by
 * request.
 */
import { RECORD_NAME_BYTES_MAX, UNVERSIONED_RECORD_OVERHEAD_BYTES } from "../../../core/limits.ts";
import { RATE_LIMIT_WINDOW_MS_MAX } from "../limits.ts";
import type { ResultBody, CommandSetDeclaration } from "../../../core/kv/declarations/command-set.ts";
import { bytesField, integerField, choiceField, FLAG } from "../../../core/kv/declarations/layout.ts";
import {
  readLimiterResultAt,
  readResetAllResultAt,
  readResetResultAt,
  readShareResultAt,
  type LimiterResult,
  type ResetAllResult,
  type ResetResult,
  type ShareResult,
} from "./limiter-result.ts";

interface Keyed {
  readonly key: Uint8Array;
}

interface Creating extends Keyed {
  /** The key gets no counter if the limiter already has this many. */
  readonly maxKeys: number;
}

interface Hit extends Creating {
  readonly cost: number;
  readonly max: number;
  readonly windowMs: number;
}

/** Consumes from a fixed window, if the cost fits. */
export interface Consume extends Hit {
  readonly kind: "consume";
}

/** Takes tokens from a bucket that gains `max` per `windowMs`, or reserves them if they are due within `maxWaitMs`. */
export interface Take extends Hit {
  readonly kind: "take";
  readonly maxBurst: number;
  readonly maxWaitMs: number;
}

/**
 * What a count above `max` causes. "block" blocks the key for `blockMs` unless it is blocked already. "extend" restarts the
 * window's time, and "backoff" also doubles it for each further hit.
 */
export type Penalty = (typeof PENALTIES)[number];
const PENALTIES = ["none", "block", "extend", "backoff"] as const;

/** Adds a cost, which may be negative, to a fixed window, whatever its limit. Other libraries expect this of their stores. */
export interface Count extends Hit {
  readonly kind: "count";
  readonly penalty: Penalty;
  readonly blockMs: number;
  /** A window whose count is 0 starts again. */
  readonly restartsIfUnused: boolean;
  /**
   * Earlier hits that the client has only counted locally, and how much longer their penalty holds the window open. They are
   * dropped unless `batchId` is that of the open window, or is 0 and no window is open.
   */
  readonly batchId: number;
  readonly batchCost: number;
  readonly batchHoldMs: number;
}

export type CounterCommand =
  | Consume
  | Take
  | Count
  | (Creating & { readonly kind: "set"; readonly used: number; readonly windowMs: number })
  | (Creating & { readonly kind: "get" })
  | (Keyed & { readonly kind: "refund"; readonly amount: number })
  /** Adds hits that a client has allowed under its share, unless their window has ended. */
  | (Keyed & { readonly kind: "report"; readonly windowId: number; readonly cost: number });

export type LimiterCommand =
  | CounterCommand
  /** Takes the open window's next share of its tolerance (client/window-shares.ts). */
  | (Keyed & { readonly kind: "takeShare" })
  | (Keyed & { readonly kind: "reset" })
  /** Ignores its key, and removes a bounded number of counters. */
  | (Keyed & { readonly kind: "resetAll" });

export interface LimiterResults extends Readonly<Record<CounterCommand["kind"], LimiterResult>> {
  readonly takeShare: ShareResult;
  readonly reset: ResetResult;
  readonly resetAll: ResetAllResult;
}

const KEYED = { key: bytesField(0, RECORD_NAME_BYTES_MAX) };
const CREATING = { ...KEYED, maxKeys: integerField(1) };
const ANY = integerField(Number.MIN_SAFE_INTEGER);
const COUNT = integerField(0);
const POSITIVE = integerField(1);
const DURATION = integerField(0, RATE_LIMIT_WINDOW_MS_MAX);
const WINDOW = integerField(1, RATE_LIMIT_WINDOW_MS_MAX);

/** A full store admits every command, so that it fails no request. The state machine denies new keys instead. */
const ADMITTED = { result: (result: ResultBody) => result.decodeBody(readLimiterResultAt), growth: "none" } as const;
const COUNTING = { ...ADMITTED, permissions: "readWrite", countsTowardRate: true } as const;
const RESETTING = { ...ADMITTED, permissions: "write", countsTowardRate: false } as const;
/** The audit log has the limiter but not its key, which is often an address or an API token. */
const HIT = { ...COUNTING, audit: { operation: "RateLimitConsume" }, isHot: true } as const;
const SHARING = { ...COUNTING, audit: HIT.audit } as const;

export const LIMITER_COMMANDS: CommandSetDeclaration<LimiterCommand, LimiterResults> = {
  opcode: 20,
  name: "rateLimit",
  noun: "rate limiter",
  overheadBytes: UNVERSIONED_RECORD_OVERHEAD_BYTES,
  isUnobserved: true,
  rejections: {},
  commands: {
    consume: { ...HIT, code: 0, featureLevel: 1, layout: { ...CREATING, cost: POSITIVE, max: COUNT, windowMs: WINDOW } },
    take: {
      ...HIT,
      code: 1,
      featureLevel: 1,
      layout: { ...CREATING, cost: POSITIVE, max: POSITIVE, windowMs: WINDOW, maxBurst: POSITIVE, maxWaitMs: DURATION },
    },
    count: {
      ...HIT,
      code: 2,
      featureLevel: 1,
      layout: {
        ...CREATING,
        cost: ANY,
        max: COUNT,
        windowMs: WINDOW,
        penalty: choiceField(PENALTIES),
        blockMs: DURATION,
        restartsIfUnused: FLAG,
        batchId: COUNT,
        batchCost: COUNT,
        batchHoldMs: DURATION,
      },
    },
    set: {
      ...COUNTING,
      code: 3,
      featureLevel: 1,
      layout: { ...CREATING, used: ANY, windowMs: WINDOW },
      audit: { operation: "RateLimitSet" },
    },
    get: { ...COUNTING, code: 4, featureLevel: 1, layout: CREATING, audit: { operation: "RateLimitGet" } },
    refund: {
      ...COUNTING,
      code: 5,
      featureLevel: 1,
      layout: { ...KEYED, amount: COUNT },
      audit: { operation: "RateLimitRefund" },
    },
    reset: {
      ...RESETTING,
      code: 6,
      featureLevel: 1,
      layout: KEYED,
      result: (result) => result.decodeBody(readResetResultAt),
      audit: { operation: "RateLimitReset" },
    },
    resetAll: {
      ...RESETTING,
      code: 7,
      featureLevel: 1,
      layout: KEYED,
      result: (result) => result.decodeBody(readResetAllResultAt),
      audit: { operation: "RateLimitResetAll" },
    },
    takeShare: { ...SHARING, code: 8, featureLevel: 1, layout: KEYED, result: (result) => result.decodeBody(readShareResultAt) },
    report: { ...SHARING, code: 9, featureLevel: 1, layout: { ...KEYED, windowId: POSITIVE, cost: POSITIVE } },
  },
};
