/**
 * Both ends of the protocol of connect() share this file (proto/d_engine_remote.proto). It has the
 * bounds,
 * and the answers. They are the messages that a node sends to the callers in its own process.
 */
import type { CallId, FromNode, NodeStatus, Watched } from "../../node/context/boundary.ts";
import type { MessageInit, ProtoMessage } from "../schema/messages.ts";

/** A client has at most this many requests under way on one stream. Watches do not count. */
export const STREAM_CALLS_MAX = 1_024;
/** A member waits at most this long for one request. A client that has more time asks again. */
export const STREAM_WAIT_MS_MAX = 60_000;
/** With this window, the log has room for the sessions of about 3,000 clients. */
export const CLIENT_SESSION = { window: 1_024, lifeMs: 120_000 } as const;
/** The id of no call. UNAUTHENTICATED for it says that the token of the stream is bad from now on. */
export const WHOLE_STREAM = 0;
/** Each message of a watch costs this much credit, besides its packed bytes. */
export const WATCHED_CREDIT_BYTES = 64;

/** The bounds that a member sets for its clients. The engine's settings explain most of them. */
export interface MemberLimits {
  /** The size of the largest request on the wire. */
  readonly messageBytesMax: number;
  readonly requestBytesMax: number;
  readonly txnOpsMax: number;
  readonly answerBytesMax: number;
  readonly keptTtlMsMin: number;
}

/** Everything that a member sends. */
export type RemoteAnswer =
  | FromNode
  | {
      readonly kind: "hello";
      readonly status: NodeStatus;
      readonly limits: MemberLimits;
      readonly leaderlessMs: number;
      readonly user?: string | undefined;
    }
  | { readonly kind: "pong" };

/** The fields that travel as bytes, by the kind of the answer. */
const PACKED: ReadonlyMap<string, readonly string[]> = new Map([
  ["written", ["results"]],
  ["read", ["answers", "leftOut"]],
  ["range", ["kvs"]],
  ["watched", ["bytes"]],
  ["backup", ["bytes"]],
]);
const NOTHING = new Uint8Array(0);

/** `revision` is the newest one that the member has applied. */
export function packAnswer(answer: RemoteAnswer, revision: number): MessageInit<"d_engine.remote.Answer"> {
  const fields: Record<string, unknown> = { ...answer };
  const packed: Uint8Array[] = [];
  for (const name of PACKED.get(answer.kind) ?? []) {
    packed.push((fields[name] as Uint8Array | undefined) ?? NOTHING);
    fields[name] = undefined;
  }
  if (answer.kind === "leases") Object.assign(fields, { idHigh: [...answer.idHigh], idLow: [...answer.idLow] });
  if (answer.kind === "lease" && answer.found !== undefined) {
    packed.push(answer.found.keys);
    fields["found"] = { ...answer.found, keys: undefined };
  }
  return { revision, fields: JSON.stringify(fields), packed };
}

/** Throws if the fields are no JSON object. The answer has views of the message. */
export function unpackAnswer({ fields, packed }: ProtoMessage<"d_engine.remote.Answer">): RemoteAnswer {
  const answer = JSON.parse(fields) as RemoteAnswer;
  PACKED.get(answer.kind)?.forEach((name, at) => Reflect.set(answer, name, packed[at] ?? NOTHING));
  if (answer.kind === "leases")
    return { ...answer, idHigh: Uint32Array.from(answer.idHigh), idLow: Uint32Array.from(answer.idLow) };
  if (answer.kind === "lease" && answer.found !== undefined)
    return { ...answer, found: { ...answer.found, keys: packed[0] ?? NOTHING } };
  return answer;
}

/** The place in each list is the number on the wire. */
export const WIRE_CONSISTENCIES = ["linearizable", "lease", "eventual"] as const;
export const WIRE_FILTERS: readonly ("puts" | "deletes" | undefined)[] = [undefined, "puts", "deletes"];

/** Returns a message for a watch. The fields that are left out are empty. */
export function watchedOf(call: CallId, fields: Partial<Watched> & Pick<Watched, "what">): Watched {
  return {
    kind: "watched",
    call,
    revision: 0,
    bytes: NOTHING,
    count: 0,
    reason: undefined,
    compactRevision: 0,
    more: false,
    ...fields,
  };
}
