/**
 * Implements the History RPC: the versions of one key, with their authors. Versions are collected
 * with a historical watch, so they include deletions. The caller learns the authors of this key's
 * revisions only. The CLI of version 0.2 calls it; later versions use Client.history.
 */
import { describeRevisions } from "../../client/data/timestamps.ts";
import type { KeyValue } from "../../client/kv.ts";
import { EngineError } from "../../errors.ts";
import { SERVER_REQUEST_TIMEOUT_MS, HISTORY_PAGE_VERSIONS_MAX, HISTORY_PAGE_BYTES_MAX } from "../limits.ts";
import type { Backend } from "../grpc/backend.ts";
import type { MessageInit, ProtoMessage } from "../../wire/schema/messages.ts";

/** Wire values of the version kinds. Deletions are keyed by cause. */
const KINDS = { put: 0, request: 1, expiry: 2, revocation: 3 } as const;

interface Version {
  readonly revision: number;
  readonly kind: number;
  readonly value?: Uint8Array;
}

interface Page {
  readonly versions: Version[];
  /** Start revision of the next page, or 0. */
  readonly next: number;
}

const toPutVersion = ({ modRevision: revision, value }: KeyValue): Version => ({ revision, kind: KINDS.put, value });

/** Reads one page. Rejects with COMPACTED if history is compacted beyond `from_revision`. */
export async function readKeyHistory(
  backend: Backend,
  { key, from_revision: from, to_revision: requestedTo }: ProtoMessage<"d_engine.remote.HistoryRequest">,
): Promise<MessageInit<"d_engine.remote.HistoryResponse">> {
  const { client, internals } = backend;
  const signal = AbortSignal.timeout(SERVER_REQUEST_TIMEOUT_MS);
  await internals.authCache.catchUp();
  const latestRevision = internals.reads.revision();
  const to = requestedTo === 0 ? latestRevision : Math.min(requestedTo, latestRevision);
  const { versions, next } = await (from === 0
    ? readFirstPage(backend, key, to, signal)
    : readPage(client, key, { from, to }, signal));
  const revisions = versions.map(({ revision }) => revision);
  const infos = await describeRevisions(
    internals.context,
    revisions,
    revisions.map(() => key),
    { signal },
  );
  return {
    versions: versions.map((version, i) => ({ ...version, author: infos[i]!.author })),
    next_revision: next,
    to_revision: to,
  };
}

/**
 * Reads the first page. It starts with the version that the key had at the start of the retained history,
 * even if that version was written earlier.
 */
async function readFirstPage(backend: Backend, key: Uint8Array, to: number, signal: AbortSignal): Promise<Page> {
  const { client } = backend;
  // Each retry starts at a later revision, and the signal bounds the loop.
  for (let from = 1; ;) {
    try {
      // Cap the revision, because after a restore the retained history starts above the current revision until the first write.
      const oldest = await client.get(key, { revision: Math.min(from, backend.revision()), signal });
      const { versions, next } = await readPage(client, key, { from, to }, signal);
      return {
        versions: oldest === undefined || oldest.modRevision >= from ? versions : [toPutVersion(oldest), ...versions],
        next,
      };
    } catch (error) {
      if (!EngineError.is(error, "COMPACTED") || error.details.compactRevision <= from) throw error;
      from = error.details.compactRevision;
    }
  }
}

async function readPage(
  client: Backend["client"],
  key: Uint8Array,
  { from, to }: { readonly from: number; readonly to: number },
  signal: AbortSignal,
): Promise<Page> {
  const versions: Version[] = [];
  if (from > to) return { versions, next: 0 };
  const watch = client.watch(key, { fromRevision: from, signal });
  try {
    let bytes = 0;
    await watch.ready();
    // A progress notification shows when the watch has passed `to`. Any error surfaces in the loop
    // below.
    watch.requestProgress().catch(() => {});
    for await (const batch of watch) {
      if (batch.kind === "events" && batch.revision <= to) {
        for (const event of batch.events) {
          versions.push(
            event.kind === "put" ? toPutVersion(event.kv) : { revision: batch.revision, kind: KINDS[event.cause ?? "request"] },
          );
          if (event.kind === "put") bytes += event.kv.value.length;
        }
      }
      if (batch.revision >= to) return { versions, next: 0 };
      if (versions.length >= HISTORY_PAGE_VERSIONS_MAX || bytes >= HISTORY_PAGE_BYTES_MAX)
        return { versions, next: batch.revision + 1 };
      if (batch.kind === "progress") watch.requestProgress().catch(() => {});
    }
    throw new EngineError("CLOSED", "engine is closed", {});
  } finally {
    await watch.close();
  }
}
