/**
 * Limits and response encoding shared by both ends of the connect() protocol
 * (proto/d_engine_remote.proto). The responses are the same messages that a node sends to
 * in-process callers.
 */
import type { CallId, FromNode, NodeStatus, Watched } from "../../node/context/boundary.ts";
import type { MessageInit, ProtoMessage } from "../schema/messages.ts";

/** Maximum number of in-flight requests per stream, not counting watches. */
export const STREAM_CALLS_MAX = 1_024;
/** Maximum time that a member waits on one request. A client with a longer timeout retries. */
export const STREAM_WAIT_MS_MAX = 60_000;
/** This window lets the log hold the sessions of about 3,000 clients. */
export const CLIENT_SESSION = { window: 1_024, lifeMs: 120_000 } as const;
/**
 * A call ID that refers to the stream itself. UNAUTHENTICATED for it means that the stream's token
 * is no longer valid.
 */
export const WHOLE_STREAM = 0;

/** Limits that a member imposes on its clients. Most are documented with the engine's settings. */
export interface MemberLimits {
  /** Maximum request size on the wire. */
  readonly messageBytesMax: number;
  readonly requestBytesMax: number;
  readonly txnOpsMax: number;
  readonly answerBytesMax: number;
  readonly keptTtlMsMin: number;
}

/** Any message from a member. */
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

/** Fields sent as raw bytes, by response kind. */
const PACKED: ReadonlyMap<string, readonly string[]> = new Map([
  ["written", ["results"]],
  ["read", ["answers", "leftOut"]],
  ["range", ["kvs"]],
  ["watched", ["bytes"]],
  ["backup", ["bytes"]],
]);
const NOTHING = new Uint8Array(0);

/** `revision` is the member's latest applied revision. */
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

/** Throws if `fields` is not a JSON object. The result aliases the message's bytes. */
export function unpackAnswer({ fields, packed }: ProtoMessage<"d_engine.remote.Answer">): RemoteAnswer {
  const answer = JSON.parse(fields) as RemoteAnswer;
  PACKED.get(answer.kind)?.forEach((name, at) => Reflect.set(answer, name, packed[at] ?? NOTHING));
  if (answer.kind === "leases")
    return { ...answer, idHigh: Uint32Array.from(answer.idHigh), idLow: Uint32Array.from(answer.idLow) };
  if (answer.kind === "lease" && answer.found !== undefined)
    return { ...answer, found: { ...answer.found, keys: packed[0] ?? NOTHING } };
  return answer;
}

/** The index in each list is the wire value. */
export const WIRE_CONSISTENCIES = ["linearizable", "lease", "eventual"] as const;
export const WIRE_FILTERS: readonly ("puts" | "deletes" | undefined)[] = [undefined, "puts", "deletes"];

/** Builds a watch message. Omitted fields are empty. */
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
