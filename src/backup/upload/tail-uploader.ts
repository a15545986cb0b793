/**
 * Stores the leader's entries in the tail of the backup, for as long as it commits them only afterward
 * (docs/decisions/180-back-up-a-young-cluster-synchronously.md). One object is in flight at a time, so the entries that are
 * appended meanwhile share the next, as in a group commit.
 */
import { EngineError, messageOf } from "../../errors.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import type { BackupTail, StoredTail } from "../../protocol/backup-messages.ts";
import { VERSION } from "../../version.ts";
import { hedge } from "../hedge.ts";
import { BACKUP_HEDGE_MS, BACKUP_RETRY_MS_MIN } from "../limits.ts";
import { isTailName, tailPrefix, tailSegmentName } from "../log-tail.ts";
import type { UploadContext } from "./upload-term.ts";

export class TailUploader {
  readonly #context: UploadContext;
  readonly #wakeup: Wakeup;
  /** Set once this member has stored a segment. */
  #clusterId: string | undefined;
  #isStopped = false;

  /** Starts immediately, and runs until it is stopped or the backup is asynchronous for good. */
  constructor(context: UploadContext) {
    this.#context = context;
    this.#wakeup = new Wakeup(context.clock);
    void this.#run();
  }

  stop(): void {
    this.#isStopped = true;
    this.#wakeup.notify();
  }

  async #run(): Promise<void> {
    const { source, log } = this.#context;
    let stored: StoredTail | undefined;
    for (let delayMs = 0; !this.#isStopped;) {
      let tail: BackupTail | "ended" | undefined;
      try {
        tail = await source.nextTail(stored);
        if (tail === "ended") return await this.#deleteTail();
        if (tail !== undefined) stored = await this.#store(tail);
        delayMs = 0;
      } catch (error) {
        if (tail === undefined && EngineError.is(error) && !error.isRetryable) return;
        if (tail !== undefined && delayMs === 0 && !this.#isStopped) {
          const message = "failed to back up the latest writes; in a new cluster, they wait until that succeeds";
          log({ level: "warn", message, fields: { reason: messageOf(error) } });
        }
        delayMs = nextBackoff(delayMs, BACKUP_RETRY_MS_MIN, BACKUP_HEDGE_MS);
        await this.#wakeup.wait(delayMs);
      }
    }
  }

  /** If the name is taken, an earlier attempt has stored the same entries. */
  async #store({ clusterId, featureLevel, bytes, ...segment }: BackupTail): Promise<StoredTail> {
    const { bucket, codec, clock } = this.#context;
    const name = tailSegmentName(clusterId, segment);
    const object = codec.encode(name, { featureLevel, writtenBy: VERSION }, [bytes]);
    await hedge(clock, () => bucket.create(name, object), { bytes: object.byteLength });
    this.#clusterId = clusterId;
    return { term: segment.term, index: segment.last };
  }

  /** Never rejects. What is left is deleted with the cluster's timeline. */
  async #deleteTail(): Promise<void> {
    const { bucket } = this.#context;
    if (this.#clusterId === undefined) return;
    const names: string[] = [];
    try {
      await bucket.list(tailPrefix(this.#clusterId), ({ name }) => isTailName(name) && names.push(name));
      for (const name of names) if (!this.#isStopped) await bucket.delete(name);
    } catch {
      // The credentials may not allow deletions.
    }
  }
}
