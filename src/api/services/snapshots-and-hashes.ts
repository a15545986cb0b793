/**
 * The methods of the Maintenance service that concern the data of the member that is asked: its
 * hash, and snapshots. A snapshot has the format of this package's backups. Etcd's tools can only
 * check its length and digest.
 */
import type { ResponseStream } from "../../rpc/index.ts";
import { BACKUP_DIGEST_BYTES } from "../../client/data/backup.ts";
import { wireError } from "../etcd-errors.ts";
import type { ServiceAnswer } from "../handlers.ts";
import type { ProtoMessage, MessageInit } from "../schema/messages.ts";
import type { ServiceContext } from "../service-context.ts";
import { ETCD_VERSION } from "../versions.ts";

/** The size of the largest part of a snapshot. */
const BLOB_BYTES_MAX = 32 << 10;
/** A hash of all data may take longer than other calls. */
const HASH_TIMEOUT_MS = 60_000;

/** Returns the hash at the newest revision that this member has applied. */
export async function hash(context: ServiceContext): Promise<MessageInit<"etcdserverpb.HashResponse">> {
  const found = await hashAt(context, 0);
  return { header: context.header(), hash: wireHash(found.hash) };
}

/** Returns the hash at a revision. 0 means the newest revision that this member has applied. */
export async function hashKv(
  context: ServiceContext,
  request: ProtoMessage<"etcdserverpb.HashKVRequest">,
): Promise<MessageInit<"etcdserverpb.HashKVResponse">> {
  const { hash: found, revision, compactRevision } = await hashAt(context, request.revision);
  // The hash may have a newer revision than backend.revision() tells. The header must not be older.
  const header = context.header(Math.max(revision, context.backend.revision()));
  return { header, hash: wireHash(found), compact_revision: compactRevision > 1 ? compactRevision : -1, hash_revision: revision };
}

/** The hash of an empty store is 0, and JSON omits a field that is 0. */
function wireHash(hash: number): number {
  return hash || 1;
}

async function hashAt(
  { backend }: ServiceContext,
  revision: number,
): Promise<{ readonly hash: number; readonly revision: number; readonly compactRevision: number }> {
  try {
    return await backend.client.maintenance.hash({ timeoutMs: HASH_TIMEOUT_MS, ...(revision > 0 ? { revision } : {}) });
  } catch (error) {
    throw wireError(error);
  }
}

/**
 * Sends a backup in parts. The number of remaining bytes is an estimate from the size that the
 * quota counts. It is at least the size of the digest until the digest is sent, because clients
 * take 0 as the end.
 */
export async function snapshot(
  { backend }: ServiceContext,
  call: ResponseStream<ServiceAnswer<"etcdserverpb.SnapshotResponse">>,
): Promise<void> {
  try {
    const { maintenance } = backend.client;
    let { dataBytes: left } = await maintenance.status();
    const send = async (blob: Uint8Array, remaining_bytes: number): Promise<void> => {
      if (!call.send({ blob, remaining_bytes, version: ETCD_VERSION })) await call.writable();
    };
    let last: Uint8Array | undefined;
    for await (const part of maintenance.backup()) {
      if (last !== undefined) left = await sendPart(last, left, send);
      last = part;
    }
    if (last === undefined) return;
    const end = last.byteLength - BACKUP_DIGEST_BYTES;
    await sendPart(last.subarray(0, end), 0, send);
    await send(last.subarray(end), 0);
  } catch (error) {
    throw wireError(error);
  }
}

/** Returns the estimate of the remaining bytes. */
async function sendPart(
  part: Uint8Array,
  leftBefore: number,
  send: (blob: Uint8Array, left: number) => Promise<void>,
): Promise<number> {
  let left = leftBefore;
  for (let at = 0; at < part.byteLength; at += BLOB_BYTES_MAX) {
    const blob = part.subarray(at, at + BLOB_BYTES_MAX);
    left = Math.max(BACKUP_DIGEST_BYTES, left - blob.byteLength);
    // oxlint-disable-next-line no-await-in-loop -- one after another
    await send(blob, left);
  }
  return left;
}
