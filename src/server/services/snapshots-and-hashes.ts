/** The Maintenance methods that operate on the serving member's data: hashes and snapshots. */
import type { ResponseStream } from "../../rpc/index.ts";
import { encodeProto } from "../../wire/codec/message-codec.ts";
import { databaseBytes } from "../../snapshot-file/format.ts";
import type { ServiceResponse } from "../grpc/handlers.ts";
import type { ProtoMessage, MessageInit } from "../../wire/schema/messages.ts";
import type { ServiceContext } from "../grpc/service-context.ts";
import { ETCD_VERSION } from "../grpc/versions.ts";
import { fieldPrefix } from "../grpc/kv-responses.ts";

/** Timeout of Hash and HashKV. Hashing the whole store may take longer than SERVER_REQUEST_TIMEOUT_MS. */
const HASH_RPC_TIMEOUT_MS = 60_000;

/** Returns the hash at a revision. 0 means this member's latest applied revision. */
export async function hashKv(
  context: ServiceContext,
  request: ProtoMessage<"etcdserverpb.HashKVRequest">,
): Promise<MessageInit<"etcdserverpb.HashKVResponse">> {
  const options = { timeoutMs: HASH_RPC_TIMEOUT_MS, ...(request.revision > 0 ? { revision: request.revision } : {}) };
  const { hash, revision, compactRevision } = await context.backend.client.maintenance.hash(options);
  // The hash's revision may be ahead of backend.revision(), and the header must not be behind it.
  const header = context.header(Math.max(revision, context.backend.revision()));
  return {
    header,
    // The hash of an empty store is 0, and JSON omits a field that is 0.
    hash: hash || 1,
    compact_revision: compactRevision > 1 ? compactRevision : -1,
    hash_revision: revision,
  };
}

const SNAPSHOT_BLOB_TAG = 0x1a;

/**
 * Streams a snapshot. As in etcd, the remaining byte count excludes the digest, which is the last message.
 * Messages carry up to 256 KiB, because splitting them into etcd's 32 KiB makes a save a sixth slower.
 */
export async function snapshot(
  { backend }: ServiceContext,
  call: ResponseStream<ServiceResponse<"etcdserverpb.SnapshotResponse">>,
): Promise<void> {
  let remainingBytes: number | undefined;
  for await (const blob of backend.client.maintenance.snapshot()) {
    remainingBytes ??= databaseBytes(blob);
    remainingBytes = Math.max(0, remainingBytes - blob.byteLength);
    const fields = { remaining_bytes: remainingBytes, version: ETCD_VERSION };
    // The blob is sent as the last field, so that it is not copied.
    call.sendParts(encodeProto("etcdserverpb.SnapshotResponse", fields), fieldPrefix(SNAPSHOT_BLOB_TAG, blob.byteLength), blob);
    await call.writable();
  }
}
