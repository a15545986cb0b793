/**
 * The messages between a node and the other processes that share its data directory. They are those
 * of messages.ts plus a handshake. The two ends may run different versions of the package, so the
 * calls in SHARED_CALLS and their responses are a wire format (docs/formats.md): add optional
 * fields and new kinds freely, and raise PROCESS_PROTOCOL for any other change.
 */
import { BATCH_PREFIX_BYTES } from "../../core/batch.ts";
import type { CallKind } from "../call-table.ts";
import type { FromNode, ToNode } from "../messages.ts";

export const PROCESS_PROTOCOL = 7;
/** The subdirectory of a data directory through which processes find each other. Only its owner may enter it. */
export const PROCESSES_DIRECTORY = "processes";
export const NODE_SOCKET = "node.sock";

/** The first message of an attaching process. */
export interface ProcessHello {
  readonly kind: "hello";
  readonly protocol: number;
  /** Whether it runs the node when the host stops. The CLI and lease renewal threads do not. */
  readonly isSuccessor: boolean;
  readonly canStandBy: boolean;
  /** See ownProcessKey(). */
  readonly processKey: string;
}

/** Notifies a successor whether it is the standby, which preloads the node's threads and takes over first. */
export interface StandbyNotice {
  readonly kind: "standby";
  readonly standby: "self" | "other";
}

/** What a node reports about itself to attaching processes. */
export interface HostDescription {
  readonly pid: number;
  readonly processKey: string;
  /** Differs for each start of the node. */
  readonly nodeId: string;
  readonly version: string;
  /** The memory that the host has for the data. */
  readonly memoryBytes?: number;
  /** The options that configure the node, by path. The values are digested before they are sent. */
  readonly options: Readonly<Record<string, string>>;
  /** The settings that every caller of the node must have. */
  readonly limits: Readonly<Record<"maxRequestBytes" | "maxTxnOps" | "maxResponseBytes" | "minKeepAliveTtlMs", number>> & {
    readonly electionTimeoutMs?: number | undefined;
  };
}

/** The node's first message. "opened" or "openFailed" follows, unless the protocols differ. */
export interface ProcessWelcome extends HostDescription {
  readonly kind: "welcome";
  readonly protocol: number;
}

/** With "stopping", a successor says that it has begun to close, so that a closing host waits for it instead of handing over. */
export type FromProcess = ProcessHello | { readonly kind: "ping" | "stopping" } | ToNode;
export type ToProcess = ProcessWelcome | StandbyNotice | { readonly kind: "pong" } | FromNode;

type Shape = { readonly [field: string]: "number" | "string" | "boolean" | "bytes" | "array" | Shape };

const UNARY = { call: "number", timeoutMs: "number" } as const;
const READ = { ...UNARY, consistency: "string", minRevision: "number" } as const;
const INTERVAL = { start: "bytes" } as const;

/** The calls that another process may make, with their required fields. The others concern only the host. */
export const SHARED_CALLS: { readonly [K in CallKind]?: Shape } = {
  write: { ...UNARY, record: "bytes", commands: "number" },
  read: { ...READ, reads: "bytes", count: "number", revision: "number" },
  readTxn: { ...READ, txn: "bytes", maxBytes: "number" },
  range: { ...READ, request: { interval: INTERVAL, limit: "number" }, maxBytes: "number", pin: "boolean", pinned: "number" },
  watch: { call: "number", interval: INTERVAL, progressMs: "number", creditBytes: "number" },
  watchCredit: { watches: "array", bytes: "array" },
  listing: { ...READ, query: "bytes" },
  lookup: { ...READ, key: "bytes", query: "bytes", waitMs: "number" },
  watchProgress: { watch: "number" },
  publish: { ...UNARY, batch: "bytes" },
  subscribe: { ...UNARY, interval: INTERVAL },
  receive: { ...UNARY, subscription: "number", maxBytes: "number" },
  cancel: { call: "number" },
  members: UNARY,
  announce: { clientAddresses: "array" },
  moveLeader: UNARY,
  changeMember: { ...UNARY, change: { what: "string" } },
  leases: READ,
  lease: { ...READ, lease: "string", keys: "boolean" },
  subscribeAuth: { call: "number" },
  authInfo: { ...UNARY, list: "string" },
  revisions: { ...UNARY, revisions: "array", keys: "bytes" },
  revisionAt: { ...UNARY, timeMs: "number" },
  inspect: UNARY,
  diagnostics: { ...UNARY, sinceMs: "number" },
  threadReport: { sender: "number", reads: "number", delayMs: "number" },
  hash: { ...UNARY, revision: "number" },
  snapshot: { ...UNARY, snapshot: "number" },
  certificates: { call: "number", certificates: "array" },
  close: {},
};

/**
 * Returns whether this version can serve the call. The sender has the same user as the node and is
 * trusted like the application, so this guards against other versions, not against attacks.
 */
export function isSharedCall(message: { readonly kind: string }): message is ToNode {
  if (!Object.hasOwn(SHARED_CALLS, message.kind)) return false;
  if (!hasShape(message, SHARED_CALLS[message.kind as CallKind]!)) return false;
  const call = message as ToNode;
  return call.kind !== "write" || (call.record.length > BATCH_PREFIX_BYTES && call.commands > 0);
}

function hasShape(value: unknown, shape: Shape[string]): boolean {
  if (shape === "bytes") return value instanceof Uint8Array;
  if (shape === "array") return Array.isArray(value);
  if (typeof shape === "string") return typeof value === shape;
  if (typeof value !== "object" || value === null) return false;
  for (const field in shape) if (!hasShape((value as Record<string, unknown>)[field], shape[field]!)) return false;
  return true;
}
