/**
 * Reads the client requests in a stopped cluster's Raft log, in the JSON form of `model.EtcdRequest`
 * from etcd's robustness framework. Its validator replays them to learn what every watch and every
 * read of a past revision should have returned. The log is the source, and not a watch, so that the
 * expected history does not come from the code under test.
 */
import assert from "node:assert/strict";
import * as command from "../../../src/core/kv/commands/command.ts";
import { readTxn } from "../../../src/core/kv/commands/txn-codec.ts";
import { isOneKey, type TxnCommand, type TxnCommandOp, type TxnCompare } from "../../../src/core/kv/commands/txn-command.ts";
import { readCommands } from "../../../src/node/consensus/applier.ts";
import { text } from "../../../src/server/test/wire.ts";
import { openStorage } from "../../../src/storage/thread/disk-client.ts";
import { openInlineDisk } from "../../../src/storage/thread/disk-thread.ts";
import {
  OP_SESSION_OPEN,
  OP_SESSION_CLOSE,
  OP_HISTORY_LIMITS,
  OP_STORAGE_QUOTA,
  FLAG_COMMAND_LEASE,
  OP_PUT,
  OP_DELETE_KEY,
  OP_TXN,
  OP_COMPACT,
  OP_LEASE_GRANT,
  OP_LEASE_REVOKE,
} from "../../../src/core/kv/commands/command-header.ts";

/** Commands that the members propose for themselves, and that change no key. */
const INTERNAL = new Set([OP_SESSION_OPEN, OP_SESSION_CLOSE, OP_HISTORY_LIMITS, OP_STORAGE_QUOTA]);
/** The framework stores a hash in place of a value of this length or more. */
const HASHED_VALUE_LENGTH = 20;

/**
 * Returns a JSON array, from the longest of the members' complete logs. A member may apply an entry before it has written it,
 * so only a quorum of logs is sure to include the last one.
 */
export async function persistedRequests(directories: readonly string[]): Promise<string> {
  const logs = (await Promise.all(directories.map(readRequests))).filter((log) => log !== undefined);
  assert.ok(logs.length > directories.length / 2, "a quorum of the members must have kept their whole log");
  const [longest] = logs.toSorted((a, b) => b.length - a.length);
  // Lease ids have 64 bits, so they are strings until here.
  return JSON.stringify(longest).replaceAll(/"LeaseID":"(-?\d+)"/g, '"LeaseID":$1');
}

/** Returns undefined if the log starts from a snapshot. */
async function readRequests(directory: string): Promise<readonly object[] | undefined> {
  const storage = await openStorage({ port: await openInlineDisk({ directory, unsafeNoFsync: false }) });
  const requests: object[] = [];
  const seen = new Set<string>();
  const reader = new command.CommandReader();
  try {
    if (storage.firstIndex > 2) return undefined;
    for (let from = storage.firstIndex; from <= storage.lastIndex;) {
      for (const entry of await storage.read({ from, through: storage.lastIndex, maxBytes: 1 << 20 })) {
        from++;
        const { commands, count, session, featureLevel } = readCommands(entry);
        if (commands !== undefined) reader.open(commands, featureLevel);
        for (let i = 0; i < count; i++) {
          assert.equal(reader.next(), undefined);
          if (INTERNAL.has(reader.op)) continue;
          // A command that was proposed twice is applied once.
          const id = session === undefined ? `${entry.index}/${i}` : `${session.high}/${session.low}/${session.sequence + i}`;
          if (!seen.has(id)) requests.push(toRequest(reader));
          seen.add(id);
        }
      }
    }
  } finally {
    await storage.close();
  }
  return requests;
}

function toRequest(reader: command.CommandReader): object {
  const single = (operation: object): object => ({ Type: "txn", Txn: { OperationsOnSuccess: [operation] } });
  const lease = (reader.flags & FLAG_COMMAND_LEASE) === 0 ? undefined : reader.lease;
  switch (reader.op) {
    case OP_PUT:
      return single(put(reader.key(), reader.value(), lease));
    case OP_DELETE_KEY:
      return single(deletion(reader.key()));
    case OP_TXN: {
      const { compare, success, failure } = readTxn(reader.value()) as TxnCommand;
      const Conditions = compare.map(toCondition);
      return {
        Type: "txn",
        Txn: { Conditions, OperationsOnSuccess: success.flatMap(toWrites), OperationsOnFailure: failure.flatMap(toWrites) },
      };
    }
    case OP_COMPACT:
      return { Type: "compact", Compact: { Revision: reader.number(0) } };
    case OP_LEASE_GRANT:
      return { Type: "leaseGrant", LeaseGrant: { LeaseID: leaseId(lease) } };
    case OP_LEASE_REVOKE:
      return { Type: "leaseRevoke", LeaseRevoke: { LeaseID: leaseId(lease) } };
    default:
      return assert.fail(`the framework's traffic has no command ${reader.op}`);
  }
}

function toCondition({ where, target, result, number }: TxnCompare): object {
  assert.ok(isOneKey(where) && result === "equal" && (target === "version" || target === "modRevision"));
  return { Key: text(where), [target === "version" ? "ExpectedVersion" : "ExpectedRevision"]: number };
}

/** Reads are omitted, because a replay needs only the state after each request. */
function toWrites(op: TxnCommandOp): readonly object[] {
  if (op.kind === "get" || op.kind === "range") return [];
  if (op.kind === "put") return [put(op.key, op.value, op.lease)];
  assert.ok(op.kind === "delete" && isOneKey(op.where));
  return [deletion(op.where)];
}

function put(key: Uint8Array, value: Uint8Array, lease: string | undefined): object {
  assert.ok(value.length < HASHED_VALUE_LENGTH);
  return { Type: "put-operation", Put: { Key: text(key), Value: { Value: text(value) }, LeaseID: leaseId(lease) } };
}

function deletion(key: Uint8Array): object {
  return { Type: "delete-operation", Delete: { Key: text(key) } };
}

function leaseId(hex = "0"): string {
  return String(BigInt.asIntN(64, BigInt(`0x${hex}`)));
}
