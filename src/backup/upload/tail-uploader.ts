/**
 * Stores the leader's entries in the tail of the backup, for as long as it commits them only afterward. One object is in flight
 * at a time, so the entries that are appended meanwhile share the next, as in a group commit.
 */
import { EngineError, messageOf } from "../../errors.ts";
import { nextBackoff } from "../../host/time/backoff.ts";
import { Wakeup } from "../../host/async/wakeup.ts";
import type { BackupTail, StoredTail } from "../../protocol/backup-messages.ts";
import { VERSION } from "../../version.ts";
import { hedge } from "../hedge.ts";
import { BACKUP_HEDGE_MS, BACKUP_RETRY_MS_MIN, TAIL_PRUNE_INTERVAL_MS, TAIL_PRUNE_RETRY_MS } from "../limits.ts";
import { isSupersededTail, tailPrefix, tailSegmentName } from "../log-tail.ts";
import type { UploadContext } from "./upload-term.ts";

const TAIL_PRUNE_NAMES_MAX = 10_000;

export class TailUploader {
  readonly #context: UploadContext;
  readonly #wakeup: Wakeup;
  /** The end of the chain at the last pruning, and the last entry that the tail may have. */
  #prunedIndex = 0;
  #storedIndex = -1;
  #pruneAt: number | undefined;
  #isStopped = false;

  /** Starts immediately, and runs until it is stopped or turns out to have no ledger. */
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
        if (tail === "ended") return;
        if (tail !== undefined) stored = await this.#store(tail);
        delayMs = 0;
      } catch (error) {
        if (tail === undefined && EngineError.is(error) && !error.isRetryable) return;
        if (tail !== undefined && delayMs === 0 && !this.#isStopped) {
          /**
           * @message failed to back up the latest writes
           * A new cluster, or a replica that is alone, acknowledges only writes that the backup has. Writes therefore wait
           * until you make the store writable again. If discovery still works, they go on after a few seconds, with the next
           * warning.
           */
          const message = "failed to back up the latest writes; in a new cluster and on the only voter, they wait for the backup";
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
    this.#storedIndex = Math.max(this.#storedIndex, segment.last);
    return segment;
  }

  /** Called periodically with the last entry of the newest chain. Never rejects. What is left goes with the timeline. */
  async prune(clusterId: string, index: number): Promise<void> {
    const { bucket, clock } = this.#context;
    if (this.#storedIndex < this.#prunedIndex || index <= this.#prunedIndex) return;
    this.#pruneAt ??= clock.now() + TAIL_PRUNE_INTERVAL_MS;
    if (clock.now() < this.#pruneAt) return;
    this.#pruneAt = Number.POSITIVE_INFINITY;
    const names: string[] = [];
    const deleteAll = async (): Promise<void> => {
      while (names.length > 0 && !this.#isStopped) await bucket.delete(names.pop()!);
    };
    try {
      await bucket.list(tailPrefix(clusterId), ({ name }) => {
        if (names.length < TAIL_PRUNE_NAMES_MAX && isSupersededTail(name, index)) names.push(name);
      });
      // Segments are stored one at a time, so deleting two at a time keeps up.
      await Promise.all([deleteAll(), deleteAll()]);
      this.#prunedIndex = index;
      this.#pruneAt = undefined;
    } catch {
      // The credentials may not allow deletions, and the listing then gets ever longer.
      this.#pruneAt = clock.now() + TAIL_PRUNE_RETRY_MS;
    }
  }
}
