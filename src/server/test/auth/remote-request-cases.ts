/**
 * At least one case for each request kind in the connect() protocol and each command that a write
 * can contain. This file does not compile until a new kind or command is added here. Requests are
 * packed by hand, because an attacker would not use connect().
 */
import { unpackRemoteResponse, type RemoteResponse } from "../../../wire/remote-protocol.ts";
import type { PROTO_MESSAGES } from "../../../wire/schema/tables.generated.ts";
import { BATCH_PREFIX_BYTES } from "../../../core/batch.ts";
import type * as header from "../../../core/kv/commands/command-header.ts";
import { CommandBatch } from "../../../core/kv/commands/command.ts";
import { packTxn } from "../../../core/kv/commands/txn-codec.ts";
import type { TxnCommand, TxnCommandOp } from "../../../core/kv/commands/txn-command.ts";
import { CLIENT_SESSION_POSITION } from "../../../core/kv/limit-checks.ts";
import { ResultReader } from "../../../core/kv/results/result.ts";
import { FEATURE_LEVEL } from "../../../core/feature-levels.ts";
import { until } from "../../../host/test/until.ts";
import { bytes } from "../wire.ts";
import { idOf } from "./auth-fixture.ts";
import {
  EMPTY_LEASE,
  SECRET_LEASE,
  KEY,
  reseed,
  type Attempt,
  type Expectation,
  type SeededServer,
  type Reply,
} from "./permission-matrix.ts";
import { DENIED, OK } from "./outcomes.ts";
import { call, type RequestOf } from "./transports.ts";
import { NO_SPACE_BYTES, OP_NO_SPACE } from "../../../core/kv/commands/command-header.ts";
import { QUEUE_COMMAND_SET } from "../../../features/queues/commands/queue-codecs.generated.ts";
import { LIMITER_COMMAND_SET } from "../../../features/rate-limits/commands/limiter-codecs.generated.ts";
import { WEB_SESSION_COMMAND_SET } from "../../../features/web-sessions/commands/web-session-codecs.generated.ts";
import type { CommandSets } from "../../../features/commands.ts";
import { CACHE_COMMAND_SET } from "../../../features/cache/commands/cache-codecs.generated.ts";

type Request = RequestOf<"Remote.Calls">;
type Fields = (typeof PROTO_MESSAGES)["d_engine.remote.Request"];
type RequestKind = {
  [Name in keyof Fields]: Fields[Name] extends readonly [number, string, "call"] ? Name : never;
}[keyof Fields];
type Case = readonly [required: Expectation["required"], request: Request, extra?: Omit<Expectation, "required">];
type Cases<Name extends string> = Readonly<Record<Name, readonly [Case, ...Case[]]>>;

const key = bytes(KEY);
const PREFIX = { start: bytes("s/"), end: bytes("s0") };
const ALL_KEYS = { start: bytes("\0"), end: undefined };
/** Offset of the operation in a command header. */
const OP_OFFSET = 4;
const UNKNOWN_MEMBER_ID = idOf(5);
const reveals = { reveals: true };
const revealsAndChanges = { ...reveals, ...reseed };
const onlyMembers = { served: /^INVALID_ARGUMENT .*only members may send/ };
const noMember = { served: /^(REJECTED|NOT_FOUND)/ };

const packedTxn = (txn: Partial<TxnCommand>): Uint8Array =>
  packTxn({ compare: [], success: [], failure: [], ...txn }, 1_000).slice();
const packedKeys = (...keys: string[]): Uint8Array =>
  Buffer.concat(keys.map((name) => Uint8Array.of(name.length, 0, 0, 0, ...bytes(name))));

function rangeOp(interval: typeof PREFIX | typeof ALL_KEYS): TxnCommandOp {
  const request = {
    interval,
    limit: 0,
    order: "ascending",
    sortBy: "key",
    keysOnly: false,
    countOnly: false,
    revision: undefined,
  } as const;
  return { kind: "range", request };
}

function write(add: (batch: CommandBatch) => void): Request {
  const batch = new CommandBatch(4_096, 100_000, FEATURE_LEVEL);
  add(batch);
  return { write: { commands: batch.finish().subarray(BATCH_PREFIX_BYTES) } };
}

/**
 * Returns the command that a leader uses to reject a write for lack of space. The batch builder
 * cannot create one.
 */
function noSpace(): Request {
  const request = write((batch) => batch.txn(new Uint8Array(NO_SPACE_BYTES)));
  request.write!.commands![OP_OFFSET] = OP_NO_SPACE;
  return request;
}

const ACK_AND_CLAIM = {
  kind: "ackAndClaim",
  lease: EMPTY_LEASE,
  serial: 1,
  acks: [],
  maxJobs: 0,
  maxBytes: 0,
  line: "ready",
} as const;

const APPEND_ENTRY = { kind: "appendEntry", name: key, value: key, lastRevision: 0 } as const;

const COMMANDS: Cases<(keyof typeof header & `OP_${string}`) | keyof CommandSets> = {
  OP_PUT: [
    ["write", write((batch) => batch.put(key, key)), reseed],
    ["read and write", write((batch) => batch.put(key, key, { prevKv: true })), revealsAndChanges],
    [
      "root",
      write((batch) => batch.put(bytes("o/k"), key, { lease: SECRET_LEASE })),
      { undo: ({ engine }) => engine.delete("o/k") },
    ],
    ["read and write", write((batch) => batch.countingPut(key, key, "bad")), { served: "leaseNotFound" }],
  ],
  OP_DELETE_KEY: [
    ["read and write", write((batch) => batch.deleteIfHeld(key, 1, SECRET_LEASE))],
    ["write", write((batch) => batch.deleteKey(key)), reseed],
    ["read and write", write((batch) => batch.deleteKey(key, { prevKv: true })), revealsAndChanges],
  ],
  OP_DELETE_RANGE: [
    ["write", write((batch) => batch.deleteRange(PREFIX)), reseed],
    ["read and write", write((batch) => batch.deleteRange(PREFIX, { prevKv: true })), revealsAndChanges],
    ["root", write((batch) => batch.deleteRange({ ...PREFIX, end: undefined })), reseed],
  ],
  OP_COMPARE_AND_SWAP: [["read and write", write((batch) => batch.compareAndSwap(key, bytes("guess"), key))]],
  OP_INCREMENT: [["read and write", write((batch) => batch.increment(bytes("s/n"), 1))]],
  OP_TXN: [
    ["read", write((batch) => batch.txn(packedTxn({ success: [rangeOp(PREFIX)] }))), reveals],
    ["write", write((batch) => batch.txn(packedTxn({ failure: [{ kind: "delete", where: key, prevKv: false }] })))],
  ],
  OP_COMPACT: [["root", write((batch) => batch.compact(2))]],
  OP_LEASE_GRANT: [
    ["any user", write((batch) => batch.grantLease(idOf(9), 600_000)), { undo: ({ engine }) => engine.leases.revoke(idOf(9)) }],
  ],
  OP_LEASE_RENEW: [
    ["write", write((batch) => batch.renewLeases([SECRET_LEASE]))],
    ["any user", write((batch) => batch.renewLeases([EMPTY_LEASE]))],
  ],
  OP_LEASE_DRAIN: [["write", write((batch) => batch.drainLease(SECRET_LEASE, key, 1)), { served: "leaseNotFound" }]],
  OP_LEASE_REVOKE: [["write", write((batch) => batch.revokeLease(SECRET_LEASE)), reseed]],
  OP_SESSION_OPEN: [
    [
      "any user",
      // A client's session is opened by the command at this position in its batch.
      write((batch) => {
        for (let position = 0; position < CLIENT_SESSION_POSITION; position++) batch.renewLeases([EMPTY_LEASE]);
        batch.openSession({ window: 16, lifeMs: 60_000 });
      }),
    ],
  ],
  OP_SESSION_CLOSE: [
    ["any user", write((batch) => batch.closeSession({ high: 0, low: CLIENT_SESSION_POSITION })), { served: "sessionNotFound" }],
  ],
  OP_AUTH: [
    [
      "root",
      write((batch) => batch.changeAuth({ kind: "grantRole", user: "plain", role: "root" })),
      { undo: ({ engine }) => engine.auth.revokeRole("plain", "root") },
    ],
    ["any user", write((batch) => batch.changeAuth({ kind: "logIn", digest: "0".repeat(43) })), onlyMembers],
  ],
  OP_HISTORY_LIMITS: [["any user", write((batch) => batch.limitHistory({ maxRevisions: 1, maxBytes: 1 })), onlyMembers]],
  OP_STORAGE_QUOTA: [["any user", write((batch) => batch.setStorageQuota(1)), onlyMembers]],
  queues: [
    ["write", write((batch) => batch.record(QUEUE_COMMAND_SET, key, { kind: "cancel", id: key }))],
    ["read and write", write((batch) => batch.record(QUEUE_COMMAND_SET, key, ACK_AND_CLAIM)), { served: "leaseNotFound" }],
  ],
  limiters: [
    ["write", write((batch) => batch.record(LIMITER_COMMAND_SET, key, { kind: "reset", key }))],
    ["read and write", write((batch) => batch.record(LIMITER_COMMAND_SET, key, { kind: "refund", key, amount: 1 }))],
  ],
  webSessions: [
    [
      "write",
      write((batch) =>
        batch.record(WEB_SESSION_COMMAND_SET, key, {
          kind: "destroy",
          id: key,
          ttlMs: 0,
          expected: key,
          generation: key,
          cookie: key,
          data: key,
        }),
      ),
    ],
  ],
  caches: [
    ["read and write", write((batch) => batch.record(CACHE_COMMAND_SET, key, { kind: "delete", key, holder: 0, claim: 0 }))],
  ],
  machineLogs: [["write", write((batch) => batch.txn(packedTxn({ success: [{ kind: "record", key, command: APPEND_ENTRY }] })))]],
  OP_FREE_HISTORY: [["any user", write((batch) => batch.freeHistory(2)), onlyMembers]],
  OP_NO_SPACE: [["any user", noSpace(), onlyMembers]],
};

const REQUESTS: Cases<Exclude<RequestKind, "write">> = {
  hello: [["any user", { hello: 0, protocol: 1 }]],
  ping: [["any user", { ping: true }]],
  credit: [["any user", { credit: 1 }]],
  progress: [["any user", { progress: true }]],
  cancel: [["any user", { cancel: true }]],
  read: [
    ["read", { read: { keys: packedKeys(KEY) } }, reveals],
    ["read", { read: { keys: packedKeys(KEY) }, freshness: { consistency: 2 } }, reveals],
    ["root", { read: { keys: packedKeys("o/k", KEY) } }, reveals],
  ],
  read_txn: [
    ["read", { read_txn: packedTxn({ success: [rangeOp(PREFIX)] }) }, reveals],
    ["root", { read_txn: packedTxn({ failure: [rangeOp(ALL_KEYS)] }) }],
  ],
  range: [
    ["read", { range: { txn: packedTxn({ success: [rangeOp(PREFIX)] }), max_bytes: 65_536, pin: true } }, reveals],
    ["root", { range: { txn: packedTxn({ success: [rangeOp(ALL_KEYS)] }) } }, reveals],
  ],
  watch: [
    ["read", { watch: { ...PREFIX, initial: true, credit_bytes: 65_536 } }, reveals],
    ["root", { watch: { ...ALL_KEYS, initial: true, credit_bytes: 65_536 } }, reveals],
  ],
  lease: [
    ["read", { lease: { id: SECRET_LEASE, keys: true } }, reveals],
    ["any user", { lease: { id: SECRET_LEASE } }],
  ],
  listing: [["any user", { listing: bytes('{"kind":"search","text":"-","prefixBytes":0,"start":"","limit":1,"revision":0}') }]],
  lookup: [["read", { lookup: { key, query: bytes('{"kind":"counts"}') } }]],
  publish: [
    ["write", { publish: { batch: packedKeys(KEY, "1") } }],
    ["root", { publish: { batch: packedKeys("t", "1") } }],
  ],
  subscribe: [
    ["read", { subscribe: PREFIX }],
    ["root", { subscribe: { start: bytes("s"), end: bytes("t") } }],
  ],
  receive: [["any user", { receive: { subscription: 1, max_bytes: 1 } }, { served: /^UNAVAILABLE the subscription has ended/ }]],
  leases: [["root", { leases: true }]],
  members: [["any user", { members: true }]],
  accounts: [
    ["any user", { accounts: "none" }],
    ["root", { accounts: "users" }, reveals],
    ["root", { accounts: "roles" }, reveals],
  ],
  revisions: [
    ["any user", { revisions: { revisions: [2] } }],
    ["read", { revisions: { revisions: [2], keys: packedKeys(KEY) } }],
  ],
  revision_at: [["any user", { revision_at: Number.MAX_SAFE_INTEGER }]],
  inspect: [["any user", { inspect: true }]],
  diagnostics: [["root", { diagnostics: 0 }]],
  hash: [["root", { hash: 0 }]],
  snapshot: [["root", { snapshot: 0, etcd_cluster_id: "0123456789abcdef" }]],
  move_leader: [["root", { move_leader: UNKNOWN_MEMBER_ID }, noMember]],
  change: [
    ["root", { change: { what: "remove", id: UNKNOWN_MEMBER_ID } }, { served: /^(OK|REJECTED|NOT_FOUND)/ }],
    ["root", { change: { what: "update", id: UNKNOWN_MEMBER_ID, peer_address: "127.0.0.1:1" } }, noMember],
    ["root", { change: { what: "repair", id: UNKNOWN_MEMBER_ID } }, noMember],
  ],
};

/** Returns the outcome that a response indicates, or undefined if more responses are needed. */
function toOutcome(response: RemoteResponse): string | undefined {
  if (response.kind === "failed")
    return response.error.code === "PERMISSION_DENIED" ? DENIED : `${response.error.code} ${response.error.message}`;
  if (response.kind === "watchUpdate" && response.count === 0) return undefined;
  if (response.kind !== "written") return OK;
  for (const results = new ResultReader(response.results); results.next();)
    if (results.rejection !== undefined) return results.rejection.code.endsWith("Denied") ? DENIED : results.rejection.code;
  return OK;
}

async function send(server: SeededServer, request: Request, token: string | undefined): Promise<Reply> {
  const hasNoResponse = request.credit !== undefined || request.progress !== undefined || request.cancel !== undefined;
  const first = hasNoResponse ? { ping: true } : request;
  const stream = await server.transports.grpc(
    call("Remote.Calls", { id: 1, timeout_ms: 30_000, ...first }),
    token === undefined ? [] : ["token", token],
  );
  if (hasNoResponse && stream.error === undefined) for (const message of [request, first]) stream.send({ id: 1, ...message });
  const outcomes = (): readonly string[] => stream.messages.flatMap((message) => toOutcome(unpackRemoteResponse(message)) ?? []);
  await until(() => stream.error !== undefined || outcomes().length >= (hasNoResponse ? 2 : 1));
  const outcome = stream.error ?? outcomes().find((result) => result !== OK) ?? OK;
  return { outcome, shows: (secret) => stream.shows(secret), close: stream.close };
}

export function remoteAttempts(server: SeededServer): readonly Attempt[] {
  return Object.entries({ ...REQUESTS, ...COMMANDS }).flatMap(([name, cases]) =>
    cases.map(([required, request, extra], index) => ({
      name: `${name}, case ${index}`,
      required,
      send: (token: string | undefined) => send(server, request, token),
      ...extra,
    })),
  );
}
