/**
 * The Maintenance methods that operate on the serving member's data: hashes and snapshots. A
 * snapshot uses this package's backup format, so etcd's tools can verify only its length and
 * digest.
 */
import type { ResponseStream } from "../../rpc/index.ts";
import { BACKUP_DIGEST_BYTES } from "../../client/data/backup.ts";
import { toWireError } from "../grpc/etcd-errors.ts";
import type { ServiceResponse } from "../grpc/handlers.ts";
import type { ProtoMessage, MessageInit } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { ETCD_VERSION } from "../grpc/versions.ts";
import { SNAPSHOT_RPC_CHUNK_BYTES, HASH_RPC_TIMEOUT_MS } from "../limits.ts";

/** Returns the hash at this member's latest applied revision. */
export async function hash(context: ServiceContext): Promise<MessageInit<"etcdserverpb.HashResponse">> {
  const result = await hashAt(context, 0);
  return { header: context.header(), hash: wireHash(result.hash) };
}

/** Returns the hash at a revision. 0 means this member's latest applied revision. */
export async function hashKv(
  context: ServiceContext,
  request: ProtoMessage<"etcdserverpb.HashKVRequest">,
): Promise<MessageInit<"etcdserverpb.HashKVResponse">> {
  const { hash: kvHash, revision, compactRevision } = await hashAt(context, request.revision);
  // The hash's revision may be ahead of backend.revision(), and the header must not be behind it.
  const header = context.header(Math.max(revision, context.backend.revision()));
  return {
    header,
    hash: wireHash(kvHash),
    compact_revision: compactRevision > 1 ? compactRevision : -1,
    hash_revision: revision,
  };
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
    return await backend.client.maintenance.hash({ timeoutMs: HASH_RPC_TIMEOUT_MS, ...(revision > 0 ? { revision } : {}) });
  } catch (error) {
    throw toWireError(error);
  }
}

/**
 * Streams a backup in chunks. The remaining byte count is estimated from the size that counts
 * against the quota. It stays at or above the digest size until the digest is sent, because clients
 * treat 0 as the end.
 */
export async function snapshot(
  { backend }: ServiceContext,
  call: ResponseStream<ServiceResponse<"etcdserverpb.SnapshotResponse">>,
): Promise<void> {
  try {
    const { maintenance } = backend.client;
    let { dataBytes: remainingBytes } = await maintenance.status();
    const send = async (blob: Uint8Array, remaining_bytes: number): Promise<void> => {
      if (!call.send({ blob, remaining_bytes, version: ETCD_VERSION })) await call.writable();
    };
    let previousPart: Uint8Array | undefined;
    for await (const part of maintenance.backup()) {
      if (previousPart !== undefined) remainingBytes = await sendPart(previousPart, remainingBytes, send);
      previousPart = part;
    }
    if (previousPart === undefined) return;
    const digestOffset = previousPart.byteLength - BACKUP_DIGEST_BYTES;
    await sendPart(previousPart.subarray(0, digestOffset), 0, send);
    await send(previousPart.subarray(digestOffset), 0);
  } catch (error) {
    throw toWireError(error);
  }
}

/** Sends one part in chunks, and returns the estimated remaining bytes. */
async function sendPart(
  part: Uint8Array,
  initialRemainingBytes: number,
  send: (blob: Uint8Array, remainingBytes: number) => Promise<void>,
): Promise<number> {
  let remainingBytes = initialRemainingBytes;
  for (let offset = 0; offset < part.byteLength; offset += SNAPSHOT_RPC_CHUNK_BYTES) {
    const blob = part.subarray(offset, offset + SNAPSHOT_RPC_CHUNK_BYTES);
    remainingBytes = Math.max(BACKUP_DIGEST_BYTES, remainingBytes - blob.byteLength);
    // oxlint-disable-next-line no-await-in-loop -- chunks are sent in order, with backpressure
    await send(blob, remainingBytes);
  }
  return remainingBytes;
}
