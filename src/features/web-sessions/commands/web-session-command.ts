/** The commands of a store of web sessions. All have one layout, in which unused fields are empty. */
import { ByteReader } from "../../../core/byte-reader.ts";
import { RECORD_NAME_BYTES_MAX, UNVERSIONED_RECORD_OVERHEAD_BYTES } from "../../../core/limits.ts";
import { WEB_SESSION_BYTES_MAX, WEB_SESSION_TTL_MS_MAX } from "../limits.ts";
import type { ResultBody, FamilyDeclaration } from "../../../core/kv/declarations/command-family.ts";
import { bytesField, integerField, codecOf, choiceField, type Codec } from "../../../core/kv/declarations/layout.ts";

/**
 * A touch writes only if it moves the deadline by the TTL divided by this. An idle session can end that much early.
 * Replicated.
 */
const WEB_SESSION_TOUCHES_PER_TTL = 10;

export interface WebSessionBody {
  /** Distinguishes the sessions that have had this ID. */
  readonly generation: Uint8Array;
  readonly cookie: Uint8Array;
  readonly data: Uint8Array;
}

export interface WebSessionCommand extends WebSessionBody {
  /**
   * "update" and "touch" apply only to a live session of the `expected` generation, so they cannot undo a logout. "touch"
   * keeps its generation and data. "clear" removes a bounded number of sessions.
   */
  readonly kind: "create" | "update" | "touch" | "destroy" | "clear";
  readonly id: Uint8Array;
  readonly ttlMs: number;
  readonly expected: Uint8Array;
}

export interface WebSessionResult {
  /** "missed" means that there was no such session, or that "clear" has more to do. */
  readonly outcome: "done" | "missed" | "full";
  /** The size that a full store has reached. */
  readonly maxBytes: number;
}

export type WebSessionResults = Readonly<Record<WebSessionCommand["kind"], WebSessionResult>>;

const NAME = bytesField(0, RECORD_NAME_BYTES_MAX);
const PART = bytesField(0, WEB_SESSION_BYTES_MAX);
const [TTL, MAX_BYTES] = [integerField(0, WEB_SESSION_TTL_MS_MAX), integerField(0)];

export const WEB_SESSION_RESULT: Codec<WebSessionResult> = codecOf<WebSessionResult>({
  outcome: choiceField(["done", "missed", "full"]),
  maxBytes: MAX_BYTES,
});

/** No command reveals a session. The audit log has the store, but never a session's ID or contents. */
const COMMON = {
  layout: { id: NAME, ttlMs: TTL, expected: NAME, generation: NAME, cookie: PART, data: PART },
  result: (result: ResultBody) =>
    result.body().length === 0 ? undefined : WEB_SESSION_RESULT.read(new ByteReader().open(result.body())),
  permissions: "write",
} as const;
const SAVING = { ...COMMON, growth: "record", countsTowardRate: true, isHot: true } as const;
const REMOVING = { ...COMMON, growth: "none", countsTowardRate: false } as const;

export const WEB_SESSION_COMMANDS: FamilyDeclaration<WebSessionCommand, WebSessionResults> = {
  opcode: 21,
  name: "webSession",
  noun: "session store",
  overheadBytes: UNVERSIONED_RECORD_OVERHEAD_BYTES,
  rejections: {},
  commands: {
    create: { ...SAVING, code: 0, featureLevel: 1, audit: { operation: "WebSessionCreate" } },
    update: { ...SAVING, code: 1, featureLevel: 1, audit: { operation: "WebSessionUpdate" } },
    // In a full store, users stay logged in, and can log out.
    touch: { ...SAVING, code: 2, featureLevel: 1, audit: { operation: "WebSessionTouch" }, growth: "none" },
    destroy: { ...REMOVING, code: 3, featureLevel: 1, audit: { operation: "WebSessionDestroy" } },
    clear: { ...REMOVING, code: 4, featureLevel: 1, audit: { operation: "WebSessionClear" } },
  },
};

/** Returns whether a touch would move the deadline far enough to be worth a write. */
export function isTouchDue(remainingMs: number, ttlMs: number): boolean {
  return Math.abs(ttlMs - remainingMs) >= ttlMs / WEB_SESSION_TOUCHES_PER_TTL;
}

export function readWebSessionBody(from: ByteReader): WebSessionBody {
  return { generation: NAME.read(from), cookie: PART.read(from), data: PART.read(from) };
}
