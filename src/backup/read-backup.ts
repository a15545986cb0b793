/** The entry points for reading a continuous backup by its URL. Load this file with import(). */
import { asEngineError } from "../errors.ts";
import { InvariantError } from "../core/assert.ts";
import type { BackupState, BackupTarget } from "../client/backup-access.ts";
import { ByteWriter, type KeyInterval } from "../core/bytes.ts";
import type { KvMachine } from "../core/kv/machine/machine.ts";
import { decodeKv, writeKv, type UnpackedKv } from "../core/kv/table/packed-kv.ts";
import { createNodeClock } from "../host/time/node-clock.ts";
import { createNodeRandom } from "../host/node-random.ts";
import { ObjectCodec } from "./object-codec.ts";
import { checkBackupLocation, type BackupLocation } from "./options.ts";
import { BackupReader, type BackupReaderOptions } from "./restore/backup-reader.ts";
import { planCheckedRestore } from "./restore/later-writes.ts";
import { replayPlan } from "./restore/replay.ts";
import { prepareBucket } from "./buckets/bucket-source.ts";

export type BackupReadOptions = Pick<BackupReaderOptions, "signal" | "onProgress">;

/** Opens the bucket for the duration of `use`. */
export async function withBackupReader<T>(
  from: BackupLocation,
  { signal, onProgress }: BackupReadOptions,
  use: (reader: BackupReader) => Promise<T>,
): Promise<T> {
  const { source, argument, encryptionKey, credentials } = checkBackupLocation(from, "from");
  const clock = createNodeClock();
  const bucket = (await prepareBucket(source, argument, credentials))(clock);
  const close = (): void => bucket.close();
  signal?.addEventListener("abort", close);
  try {
    const codec = new ObjectCodec(encryptionKey);
    return await use(new BackupReader({ bucket, codec, clock, random: createNodeRandom(), signal, onProgress }));
  } catch (error) {
    throw error instanceof InvariantError ? asEngineError(error) : error;
  } finally {
    signal?.removeEventListener("abort", close);
    close();
  }
}

/** Replays a backup to a revision or a time. It writes nothing, and rejects as a restore would. */
export function readBackupAt(from: BackupLocation, options: BackupTarget & BackupReadOptions = {}): Promise<BackupState> {
  return withBackupReader(from, options, async (reader) => {
    const plan = await planCheckedRestore(reader, await reader.list(), options);
    const { kv } = await replayPlan(reader, plan, options);
    return { revision: kv.revision, timeMs: kv.timeOf(kv.revision), range: (interval) => liveKeys(kv, interval) };
  });
}

function* liveKeys({ table }: KvMachine, interval: KeyInterval): Generator<UnpackedKv, void> {
  const cursor = table.cursor(interval, "ascending");
  for (let ref = cursor.next(); ref !== 0; ref = cursor.next()) {
    const writer = new ByteWriter();
    writeKv(writer, table, ref, false);
    yield decodeKv(writer.written(), 0);
  }
}
