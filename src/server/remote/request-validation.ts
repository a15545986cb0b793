/**
 * Validates an untrusted request and converts it to a node call. The node trusts its callers, so
 * every field is checked and every command parsed here. All functions throw INVALID_ARGUMENT, or
 * the error for a rejected command.
 */
import { rejectionError } from "../../client/calls/rejection-errors.ts";
import type { Freshness } from "../../client/calls/call-sender.ts";
import type { WatchSpec } from "../../client/watches/feed.ts";
import { BATCH_PREFIX_BYTES, writeBatchSession } from "../../core/batch.ts";
import * as command from "../../core/kv/commands/command.ts";
import { checkTxn } from "../../core/kv/commands/txn-validation.ts";
import { readTxn } from "../../core/kv/commands/txn-codec.ts";
import { isReadOnly, type TxnCommand } from "../../core/kv/commands/txn-command.ts";
import { isWideTxn } from "../../core/kv/commands/wide-commands.ts";
import { isRecordPrefix } from "../../core/kv/unversioned/record-format.ts";
import { CLIENT_SESSION_POSITION, truncateBounds } from "../../core/kv/limit-checks.ts";
import { POINT_READS_MAX, REVISION_LOOKUPS_MAX, WALL_MS_MAX } from "../../core/limits.ts";
import { equalBytes, prefixEnd } from "../../core/bytes.ts";
import { isSingleKey } from "../../core/kv/table/interval-index.ts";
import { limitForCode, type RejectionCode } from "../../core/kv/rejections.ts";
import { canonicalLease } from "../../core/kv/table/lease-id.ts";
import { FEATURE_LEVEL } from "../../core/feature-levels.ts";
import { isMemberId } from "../../core/raft/configuration-codec.ts";
import type { ClusterChange } from "../../core/raft/membership.ts";
import { EngineError, invalidArgument } from "../../errors.ts";
import { areDialable } from "../../host/network/address.ts";
import type { Call, UnaryNodeCall } from "../../protocol/call-table.ts";
import type { ProtoMessage } from "../../wire/schema/messages.ts";
import { CLIENT_SESSION, WIRE_CONSISTENCIES, WIRE_FILTERS, type MemberLimits } from "../../wire/remote-protocol.ts";
import { REMOTE_REQUEST_WAIT_MS_MAX } from "../../wire/limits.ts";
import { isTokenChange, readAuthChange } from "../../core/kv/auth/auth-change.ts";
import {
  OP_AUTH,
  OP_SESSION_OPEN,
  OP_SESSION_CLOSE,
  OP_LEASE_RENEW,
  OP_TXN,
  isWideWrite,
} from "../../core/kv/commands/command-header.ts";
import { commandSetOf } from "../../core/kv/commands/command-table.ts";
import { ByteStringReader } from "../../core/byte-reader.ts";
import {
  CHANNEL_KEY_BYTES_MAX,
  CHANNEL_RECEIVE_BYTES_MAX,
  countMessages,
  readMessagePart,
} from "../../protocol/channel-batch.ts";
import { LOOKUP_QUERY_BYTES_MAX } from "../../protocol/call-table.ts";

/** Maximum size of an encoded listing query: two bounds, a position and a text, with every byte escaped. */
const LISTING_QUERY_BYTES_MAX = 768 * 1024;
/**
 * Minimum progress interval, per thousand open watches, so that progress notifications cannot
 * saturate a thread.
 */
const REMOTE_WATCH_PROGRESS_MS_MIN = 100;
/** Maximum page size that a remote client may request for a range. Larger requests are clamped to it. */
const REMOTE_PAGE_BYTES_MAX = 1 << 20;

export type RemoteRequest = ProtoMessage<"d_engine.remote.Request">;

/**
 * The operations allowed in an auth change. They include the session commands, because a client needs a session before it can
 * change users and roles.
 */
const AUTH_OPS: ReadonlySet<number> = new Set([OP_AUTH, OP_SESSION_OPEN, OP_SESSION_CLOSE]);

/** Returns the validated call, which still uses the client's IDs but owns its bytes. */
export function parseRemoteCall(request: RemoteRequest, limits: MemberLimits): UnaryNodeCall {
  const { write, read, read_txn: txn, range, lease, hash, snapshot, move_leader: to, change } = request;
  const common = { call: request.id, timeoutMs: Math.min(request.timeout_ms, REMOTE_REQUEST_WAIT_MS_MAX) };
  if (write !== undefined) return parseWrite(write, common, limits);
  const readCommon = { ...common, ...parseFreshness(request) };
  if (read !== undefined) return { kind: "read", ...readCommon, ...parseReadKeys(read) };
  if (range !== undefined) return { kind: "range", ...readCommon, ...parseRange(range, limits) };
  if (txn !== undefined) {
    ensure(isReadOnly(parseTxn(txn, limits)), "a transaction with writes must be sent as a write");
    return { kind: "readTxn", ...readCommon, txn: new Uint8Array(txn), maxBytes: limits.maxResponseBytes };
  }
  if (lease !== undefined) {
    ensure(canonicalLease(lease.id) === lease.id, "lease ID must be 16 hex digits");
    return { kind: "lease", ...readCommon, lease: lease.id, keys: lease.keys };
  }
  if (request.listing !== undefined) {
    // The node validates the query.
    ensure(request.listing.length <= LISTING_QUERY_BYTES_MAX, `listing exceeds ${LISTING_QUERY_BYTES_MAX} bytes`);
    return { kind: "listing", ...readCommon, query: new Uint8Array(request.listing) };
  }
  if (request.lookup !== undefined) {
    const { key, query, wait_ms: waitMs } = request.lookup;
    ensure(isRecordPrefix(key), "lookup key is not the prefix of a queue or a rate limiter");
    ensure(query.length <= LOOKUP_QUERY_BYTES_MAX, `lookup exceeds ${LOOKUP_QUERY_BYTES_MAX} bytes`);
    return { kind: "lookup", ...readCommon, key: new Uint8Array(key), query: new Uint8Array(query), waitMs };
  }
  if (request.publish !== undefined) {
    const { batch, publisher } = request.publish;
    ensure(countMessages(batch) > 0 || readMessagePart(batch) !== undefined, "malformed batch of messages");
    ensure(batch.length <= limits.maxRequestBytes + CHANNEL_KEY_BYTES_MAX + 8, `message exceeds ${limits.maxRequestBytes} bytes`);
    return { kind: "publish", ...common, batch: new Uint8Array(batch), publisher, sequence: request.id };
  }
  if (request.subscribe !== undefined) {
    const { start, end } = request.subscribe;
    ensure(Math.max(start.length, end.length) <= CHANNEL_KEY_BYTES_MAX, `subscription exceeds ${CHANNEL_KEY_BYTES_MAX} bytes`);
    // Thousands of arbitrary intervals could contain one key, and every member would search them for each of its batches.
    const afterPrefix = prefixEnd(start);
    const isPrefix = afterPrefix !== undefined && equalBytes(end, afterPrefix);
    ensure(isPrefix || isSingleKey({ start, end }), "subscription must cover one key or a prefix");
    return { kind: "subscribe", ...common, interval: { start: new Uint8Array(start), end: new Uint8Array(end) } };
  }
  if (request.receive !== undefined) {
    const { subscription, max_bytes: maxBytes } = request.receive;
    ensure(maxBytes > 0, "max_bytes must be positive");
    return { kind: "receive", ...common, subscription, maxBytes: Math.min(maxBytes, CHANNEL_RECEIVE_BYTES_MAX) };
  }
  if (request.leases !== undefined) return { kind: "leases", ...readCommon };
  if (request.members !== undefined) return { kind: "members", ...common };
  if (request.accounts !== undefined) {
    const list = request.accounts;
    ensure(list === "none" || list === "users" || list === "roles", "unknown auth store list");
    return { kind: "authInfo", ...common, list };
  }
  if (request.revisions !== undefined) {
    const { revisions, keys } = request.revisions;
    ensure(revisions.length <= REVISION_LOOKUPS_MAX, `cannot look up more than ${REVISION_LOOKUPS_MAX} revisions at once`);
    ensure(countKeys(keys) <= revisions.length, "keys must contain at most one key per revision");
    return { kind: "revisions", ...common, revisions, keys: new Uint8Array(keys) };
  }
  if (request.revision_at !== undefined)
    return { kind: "revisionAt", ...common, timeMs: Math.min(request.revision_at, WALL_MS_MAX) };
  if (request.inspect !== undefined) return { kind: "inspect", ...common, limitsFor: "all" };
  if (request.diagnostics !== undefined) return { kind: "diagnostics", ...common, sinceMs: request.diagnostics };
  if (hash !== undefined) return { kind: "hash", ...common, revision: hash };
  if (snapshot !== undefined) {
    ensure(snapshot !== 0 || /^[\da-f]{16}$/.test(request.etcd_cluster_id), "cluster ID must be 16 hex digits");
    return { kind: "snapshot", ...common, snapshot, etcdClusterId: request.etcd_cluster_id };
  }
  if (to !== undefined) return { kind: "moveLeader", ...common, to: to === "" ? undefined : parseMemberId(to) };
  if (change !== undefined) return { kind: "changeMember", ...common, change: parseMemberChange(change) };
  throw new EngineError("UNSUPPORTED", "this member does not support the call", { feature: "call", server: "member" });
}

/** `watchCount` is the number of watches that this thread already has. */
export function parseRemoteWatch(watch: ProtoMessage<"d_engine.remote.Watch">, watchCount: number): WatchSpec {
  const { start, end } = truncateBounds(watch);
  ensure(watch.only >= 0 && watch.only < WIRE_FILTERS.length, "unknown watch filter");
  ensure(!watch.initial || watch.from_revision === 0, "watch cannot have both initial and from_revision");
  return {
    interval: { start: new Uint8Array(start), end: end === undefined ? undefined : new Uint8Array(end) },
    fromRevision: watch.from_revision === 0 ? undefined : watch.from_revision,
    initial: watch.initial,
    prevKv: watch.prev_kv,
    only: WIRE_FILTERS[watch.only],
    ifCompacted: watch.reset_on_gap ? "reset" : "throw",
    // The minimum interval rises in steps of a thousand watches, because only watches with the same interval can share a feed.
    progressMs: watch.progress_ms && Math.max(watch.progress_ms, Math.floor(watchCount / 1_000) * REMOTE_WATCH_PROGRESS_MS_MIN),
  };
}

function parseWrite(
  { commands: bytes, session }: ProtoMessage<"d_engine.remote.Write">,
  { call, timeoutMs }: Pick<Call<"write">, "call" | "timeoutMs">,
  limits: MemberLimits,
): Call<"write"> {
  const reader = new command.CommandReader();
  // Accept any feature level that this build supports. The state machine checks the cluster's level.
  reader.open(bytes, FEATURE_LEVEL);
  let commands = 0;
  let isUrgent = true;
  let isAuthChange = true;
  let isWide = false;
  for (let offset = 0; offset < bytes.length; offset += reader.length) {
    ensure(commands < CLIENT_SESSION.window, `write exceeds ${CLIENT_SESSION.window} commands`);
    isWide = checkNextCommand(reader, commands++, limits) || isWide;
    isUrgent &&= reader.op === OP_LEASE_RENEW;
    isAuthChange &&= AUTH_OPS.has(reader.op);
  }
  ensure(commands > 0, "write contains no commands");
  // A pooled buffer is safe here, because the record is copied again when its caller is added.
  const record = Buffer.allocUnsafe(BATCH_PREFIX_BYTES + bytes.length).fill(0, 0, BATCH_PREFIX_BYTES);
  record.set(bytes, BATCH_PREFIX_BYTES);
  if (session !== undefined) {
    checkSessionOwner(session.low);
    ensure(session.acked < session.sequence, "write sequence must be greater than the acknowledged sequence");
    writeBatchSession(record, session);
  }
  const inSessions = session !== undefined;
  // `issuedAt` is set later, and adding a property to a copy of this object would be slow.
  return {
    kind: "write",
    call,
    timeoutMs,
    issuedAt: 0,
    record,
    commands,
    inSessions,
    isUrgent,
    isAuthChange,
    isWide,
    isRelayed: true,
  };
}

/** Returns whether the command is wide. */
function checkNextCommand(reader: command.CommandReader, position: number, limits: MemberLimits): boolean {
  const fault = reader.next();
  ensure(fault !== "end", "truncated command");
  if (fault !== undefined) throw commandRejection(fault);
  if (reader.length > limits.maxRequestBytes) throw commandRejection("requestBytes", limits.maxRequestBytes);
  ensure(reader.declaration.fromClients, "only members may send this command");
  // Only a member may announce a login or logout.
  const change = reader.op === OP_AUTH ? readAuthChange(reader.value()) : undefined;
  ensure(change === undefined || !isTokenChange(change), "only members may send this auth change");
  if (reader.op === OP_TXN) return isWideTxn(parseTxn(reader.value(), limits));
  const commandSet = commandSetOf(reader.op);
  if (commandSet !== undefined && commandSet.declarationAt(reader.code)?.isRelayedUnchecked !== true) {
    const decoded = reader.record(commandSet);
    if (decoded === undefined) throw commandRejection("malformed");
    return commandSet.isWide(decoded);
  }
  if (reader.op === OP_SESSION_CLOSE) checkSessionOwner(reader.word(1));
  if (reader.op === OP_SESSION_OPEN) {
    checkSessionOwner(position);
    ensure(
      reader.number(0) <= CLIENT_SESSION.window && reader.number(1) <= CLIENT_SESSION.lifeMs,
      "session window or lifetime exceeds the limit",
    );
  }
  return isWideWrite(reader);
}

function checkSessionOwner(lowWord: number): void {
  ensure((lowWord & 0xffff) === CLIENT_SESSION_POSITION, "not a client session");
}

function parseTxn(bytes: Uint8Array, { maxTxnOps }: MemberLimits): TxnCommand {
  const txn = readTxn(bytes);
  if (typeof txn === "string") throw commandRejection(txn);
  const fault = checkTxn(txn, maxTxnOps);
  if (fault !== undefined) throw commandRejection(fault, fault === "txnOps" ? maxTxnOps : undefined);
  return txn;
}

function parseReadKeys({
  keys,
  revision,
  mod_revisions: modRevisions,
}: ProtoMessage<"d_engine.remote.Read">): Pick<Call<"read">, "reads" | "count" | "revision" | "modRevisions"> {
  const count = countKeys(keys);
  ensure(count > 0 && count <= POINT_READS_MAX, `read must contain 1 to ${POINT_READS_MAX} keys`);
  ensure(modRevisions.length === 0 || modRevisions.length === count, "mod_revisions must contain one revision per key");
  return { reads: new Uint8Array(keys), count, revision, modRevisions: modRevisions.length === 0 ? undefined : modRevisions };
}

/** Stops counting above POINT_READS_MAX. */
function countKeys(keys: Uint8Array): number {
  const reader = new ByteStringReader(keys);
  let count = 0;
  while (count <= POINT_READS_MAX && reader.next() !== undefined) count++;
  return count;
}

function parseRange(
  { txn, max_bytes: maxBytes, pin, pinned }: ProtoMessage<"d_engine.remote.Range">,
  limits: MemberLimits,
): Pick<Call<"range">, "request" | "maxBytes" | "pin" | "pinned"> {
  const [op] = parseTxn(new Uint8Array(txn), limits).success;
  ensure(op?.kind === "range", "transaction contains no range");
  ensure(maxBytes === 0 || op.request.sortBy === "key", "a paged range must be sorted by key");
  return { request: op.request, maxBytes: Math.min(maxBytes, REMOTE_PAGE_BYTES_MAX), pin, pinned };
}

function parseFreshness({ freshness }: RemoteRequest): Omit<Freshness, "timeoutMs"> {
  const consistency = WIRE_CONSISTENCIES[freshness?.consistency ?? 0];
  ensure(consistency !== undefined, "unknown consistency level");
  return { consistency, minRevision: freshness?.min_revision ?? 0, maxStalenessMs: freshness?.max_staleness_ms };
}

function parseMemberChange(change: ProtoMessage<"d_engine.remote.Change">): ClusterChange {
  const { what, peer_address: peerAddress, promotable } = change;
  if (what === "finishUpgrade") return { what, featureLevel: 0 };
  const id = parseMemberId(change.id);
  if (what === "remove" || what === "promote" || what === "demote" || what === "repair") return { what, id };
  if (what === "replace") return { what, id, by: parseMemberId(change.by) };
  ensure(what === "add" || what === "update", "unknown membership change");
  ensure(areDialable(peerAddress), 'peer address must be "host:port"');
  return what === "add" ? { what, id, peerAddress, promotable } : { what, id, peerAddress };
}

function parseMemberId(id: string): string {
  ensure(isMemberId(id), "member ID must be 16 hex digits");
  return id;
}

function commandRejection(code: RejectionCode, max: number = limitForCode(code)): EngineError {
  return rejectionError({ code, max, lease: undefined });
}

function ensure(condition: boolean, reason: string): asserts condition {
  if (!condition) throw invalidArgument("request", reason);
}
