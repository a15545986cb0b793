/** The commands of a store of web sessions. Several share a layout, in which unused fields are empty. */
import { ByteReader } from "../../../core/byte-reader.ts";
import { RECORD_NAME_BYTES_MAX, UNVERSIONED_RECORD_OVERHEAD_BYTES } from "../../../core/limits.ts";
import { WEB_SESSION_BYTES_MAX, WEB_SESSION_TTL_MS_MAX } from "../limits.ts";
import type { ResultBody, CommandSetDeclaration } from "../../../core/kv/declarations/command-set.ts";
import { bytesField, integerField, codecOf, choiceField, FLAG, type Codec } from "../../../core/kv/declarations/layout.ts";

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

/** What a client knows about a session's data: nothing, that there is none, or whose it is. Append-only. */
export const WEB_SESSION_CONTENTS = ["unindexed", "empty", "indexed"] as const;

export interface WebSessionLabel {
  readonly contents: (typeof WEB_SESSION_CONTENTS)[number];
  /** Empty unless the session is indexed, and has a user. */
  readonly user: Uint8Array;
}

export interface PlainSessionCommand extends WebSessionBody {
  /** "touch" sets the cookie and the deadline of a live session of the `expected` generation, so it cannot undo a logout. */
  readonly kind: "touch" | "destroy";
  readonly id: Uint8Array;
  readonly ttlMs: number;
  readonly expected: Uint8Array;
}

/** "add" always stores its session. "replace" and "extend" apply only to a live one of the `expected` generation. */
export interface LabeledSessionCommand extends Omit<PlainSessionCommand, "kind">, WebSessionLabel {
  readonly kind: "add" | "replace" | "extend";
  /** "extend" applies only to a session that still has this cookie and `data`, but however little it moves the deadline. */
  readonly expectedCookie: Uint8Array;
  /** Whether the caller last saw the session empty. If it may have been evicted since, "replace" creates it again. */
  readonly wasEmpty: boolean;
}

/** Removes a bounded number of sessions. Its other fields are empty. */
export interface ClearCommand extends Omit<PlainSessionCommand, "kind"> {
  readonly kind: "clear";
}

/** Removes a bounded number of a user's indexed sessions. It spares the one whose ID or generation is `except`. */
export interface DestroyByUserCommand {
  readonly kind: "destroyByUser";
  readonly user: Uint8Array;
  readonly except: Uint8Array;
}

export type WebSessionCommand = PlainSessionCommand | LabeledSessionCommand | ClearCommand | DestroyByUserCommand;

export interface WebSessionResult {
  /** "missed" means that there was no such session. "changed" means that another write preceded an "extend". */
  readonly outcome: "done" | "missed" | "full" | "changed";
  /** The size that a full store has reached. */
  readonly maxBytes: number;
}

export interface ClearResult {
  readonly hasMore: boolean;
}

export interface DestroyByUserResult {
  readonly destroyed: number;
  readonly hasMore: boolean;
  /** The number of the store's sessions whose user is unknown. */
  readonly unindexed: number;
}

export interface WebSessionResults extends Readonly<
  Record<Exclude<WebSessionCommand["kind"], "clear" | "destroyByUser">, WebSessionResult>
> {
  readonly clear: ClearResult;
  readonly destroyByUser: DestroyByUserResult;
}

const NAME = bytesField(0, RECORD_NAME_BYTES_MAX);
const PART = bytesField(0, WEB_SESSION_BYTES_MAX);
const TTL = integerField(0, WEB_SESSION_TTL_MS_MAX);
const COUNT = integerField(0);

export const WEB_SESSION_RESULT: Codec<WebSessionResult> = codecOf<WebSessionResult>({
  outcome: choiceField(["done", "missed", "full", "changed"]),
  maxBytes: COUNT,
});
/** It is padded to the size of the other results. */
export const CLEAR_RESULT: Codec<ClearResult> = {
  read(reader) {
    const hasMore = reader.flag();
    reader.skip(8);
    return { hasMore };
  },
  write(writer, { hasMore }) {
    writer.u8(Number(hasMore));
    writer.f64(0);
  },
};
export const DESTROY_BY_USER_RESULT: Codec<DestroyByUserResult> = codecOf<DestroyByUserResult>({
  destroyed: COUNT,
  hasMore: FLAG,
  unindexed: COUNT,
});

function resultOf<T>(codec: Codec<T>): (result: ResultBody) => T | undefined {
  const decode = (view: DataView, at: number, length: number): T | undefined =>
    length === 0 ? undefined : codec.read(new ByteReader().openAt(view, at, length));
  return (result) => result.decodeBody(decode);
}

/** No command reveals a session. The audit log has the store, but never a session's ID, user or contents. */
const COMMON = {
  layout: { id: NAME, ttlMs: TTL, expected: NAME, generation: NAME, cookie: PART, data: PART },
  result: resultOf(WEB_SESSION_RESULT),
  permissions: "write",
} as const;
const SAVING = { ...COMMON, growth: "record", countsTowardRate: true } as const;
const LABELED = {
  ...SAVING,
  isHot: true,
  layout: { ...COMMON.layout, contents: choiceField(WEB_SESSION_CONTENTS), user: NAME, expectedCookie: PART, wasEmpty: FLAG },
  isValid: ({ contents, user }: WebSessionLabel) => contents === "indexed" || user.length === 0,
} as const;
const REMOVING = { ...COMMON, growth: "none", countsTowardRate: false } as const;

export const WEB_SESSION_COMMANDS: CommandSetDeclaration<WebSessionCommand, WebSessionResults> = {
  opcode: 21,
  name: "webSession",
  noun: "session store",
  overheadBytes: UNVERSIONED_RECORD_OVERHEAD_BYTES,
  isLeased: true,
  leasedTarget: (command) =>
    command.kind === "clear" || command.kind === "destroyByUser"
      ? { name: new Uint8Array(0), isPrefix: true, holder: 0 }
      : { name: command.id, isPrefix: false, holder: 0 },
  rejections: {},
  commands: {
    // In a full store, users stay logged in, and can log out.
    touch: { ...SAVING, code: 0, featureLevel: 1, audit: { operation: "WebSessionTouch" }, growth: "none" },
    destroy: { ...REMOVING, code: 1, featureLevel: 1, audit: { operation: "WebSessionDestroy" } },
    clear: { ...REMOVING, code: 2, featureLevel: 1, result: resultOf(CLEAR_RESULT), audit: { operation: "WebSessionClear" } },
    add: { ...LABELED, code: 3, featureLevel: 1, audit: { operation: "WebSessionCreate" } },
    replace: { ...LABELED, code: 4, featureLevel: 1, audit: { operation: "WebSessionUpdate" } },
    extend: { ...LABELED, code: 5, featureLevel: 1, audit: { operation: "WebSessionTouch" }, growth: "none" },
    destroyByUser: {
      ...REMOVING,
      code: 6,
      featureLevel: 1,
      layout: { user: bytesField(1, RECORD_NAME_BYTES_MAX), except: NAME },
      result: resultOf(DESTROY_BY_USER_RESULT),
      audit: { operation: "WebSessionDestroyByUser" },
    },
  },
};

/** Returns whether a touch would move the deadline far enough to be worth a write. */
export function isTouchDue(remainingMs: number, ttlMs: number): boolean {
  return Math.abs(ttlMs - remainingMs) >= ttlMs / WEB_SESSION_TOUCHES_PER_TTL;
}

export function readWebSessionBody(from: ByteReader): WebSessionBody {
  return { generation: NAME.read(from), cookie: PART.read(from), data: PART.read(from) };
}
