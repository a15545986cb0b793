/**
 * Limits and response encoding shared by both ends of the connect() protocol
 * (proto/d_engine_remote.proto). The responses are the same messages that a node sends to
 * in-process callers.
 */
import { EngineError } from "../errors.ts";
import type { CallId, FromNode, NodeStatus, WatchUpdate } from "../protocol/messages.ts";
import type { MessageInit, ProtoMessage } from "./schema/messages.ts";

/** Raised only for a change that is not an addition. Both ends would otherwise misread each other's packed commands. */
export const REMOTE_PROTOCOL = 1;

/** Throws INCOMPATIBLE. The candidates up to 1.0.0-rc.3 name no version. */
export function checkRemoteProtocol(peer: "client" | "server", protocol = 0): void {
  if (protocol === REMOTE_PROTOCOL) return;
  const version = protocol === 0 ? "an earlier release candidate" : "an incompatible version";
  const details = { resource: "connect() protocol", found: String(protocol), supported: String(REMOTE_PROTOCOL) };
  throw new EngineError("INCOMPATIBLE", `the ${peer} runs ${version} of d-engine: use one version on both ends`, details);
}

/** The parameters of a remote client's session. With this window, the session table has capacity for about 3,000 clients. */
export const CLIENT_SESSION = { window: 1_024, lifeMs: 120_000 } as const;
/**
 * A call ID that refers to the stream itself. UNAUTHENTICATED for it means that the stream's token
 * is no longer valid.
 */
export const STREAM_CALL_ID = 0;

/** Limits that a member imposes on its clients. Most are documented with the engine's settings. */
export interface MemberLimits {
  /** Maximum request size on the wire. */
  readonly maxMessageBytes: number;
  readonly maxRequestBytes: number;
  readonly maxTxnOps: number;
  readonly maxResponseBytes: number;
  readonly minKeepAliveTtlMs: number;
  /** Absent before 1.0.0-rc.6. */
  readonly electionTimeoutMs?: number | undefined;
}

/** Any message from a member. */
export type RemoteResponse =
  | FromNode
  | {
      readonly kind: "hello";
      readonly protocol: number;
      readonly status: NodeStatus;
      readonly limits: MemberLimits;
      readonly leaderlessMs: number;
      readonly user?: string | undefined;
    }
  | { readonly kind: "pong" };

/** Fields sent as raw bytes, by response kind. */
const PACKED_FIELDS: ReadonlyMap<string, readonly string[]> = new Map([
  ["written", ["results"]],
  ["read", ["results", "omitted"]],
  ["range", ["kvs"]],
  ["listing", ["result"]],
  ["watchUpdate", ["bytes"]],
  ["snapshot", ["bytes"]],
]);
const EMPTY = new Uint8Array(0);

/** `revision` is the member's latest applied revision. */
export function packRemoteResponse(response: RemoteResponse, revision: number): MessageInit<"d_engine.remote.Response"> {
  if (response.kind === "written") return { revision, written: response.call, packed: [response.results] };
  const fields: Record<string, unknown> = { ...response };
  const packed: Uint8Array[] = [];
  for (const name of PACKED_FIELDS.get(response.kind) ?? []) {
    packed.push((fields[name] as Uint8Array | undefined) ?? EMPTY);
    fields[name] = undefined;
  }
  if (response.kind === "receive")
    return { revision, fields: JSON.stringify({ ...fields, batches: undefined }), packed: response.batches };
  if (response.kind === "leases") Object.assign(fields, { idHigh: [...response.idHigh], idLow: [...response.idLow] });
  if (response.kind === "lease" && response.info !== undefined) {
    packed.push(response.info.keys);
    fields["info"] = { ...response.info, keys: undefined };
  }
  return { revision, fields: JSON.stringify(fields), packed };
}

/** Throws if `fields` is not a JSON object. The result aliases the message's bytes. */
export function unpackRemoteResponse({ fields, packed, written }: ProtoMessage<"d_engine.remote.Response">): RemoteResponse {
  if (written !== undefined) return { kind: "written", call: written, results: packed[0] ?? EMPTY };
  const response = JSON.parse(fields) as RemoteResponse;
  PACKED_FIELDS.get(response.kind)?.forEach((name, i) => Reflect.set(response, name, packed[i] ?? EMPTY));
  if (response.kind === "receive") return { ...response, batches: packed };
  if (response.kind === "leases")
    return { ...response, idHigh: Uint32Array.from(response.idHigh), idLow: Uint32Array.from(response.idLow) };
  if (response.kind === "lease" && response.info !== undefined)
    return { ...response, info: { ...response.info, keys: packed[0] ?? EMPTY } };
  return response;
}

/** The index in each list is the wire value. */
export const WIRE_CONSISTENCIES = ["linearizable", "lease", "eventual"] as const;
export const WIRE_FILTERS: readonly ("puts" | "deletes" | undefined)[] = [undefined, "puts", "deletes"];

/** Builds a watch message. Omitted fields are empty. */
export function createWatchMessage(call: CallId, fields: Partial<WatchUpdate> & Pick<WatchUpdate, "type">): WatchUpdate {
  return {
    kind: "watchUpdate",
    call,
    revision: 0,
    bytes: EMPTY,
    count: 0,
    reason: undefined,
    compactRevision: 0,
    more: false,
    ...fields,
  };
}
