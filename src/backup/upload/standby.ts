/**
 * Takes over from a leader that cannot write to the bucket when this member can, by asking for the leadership.
 *
 * A probe is sent only while the leader reports a failure and makes no progress. Two probes in a row must
 * succeed, so that a leader has had time to recover from an outage that affected everyone. The time between
 * probes doubles with each takeover, because a small probe can succeed where uploads fail, and because a
 * member with a higher priority takes the leadership back.
 */
import { messageOf } from "../../errors.ts";
import { nextBackoff, withJitter } from "../../host/time/backoff.ts";
import type { BackupReport } from "../../protocol/backup-messages.ts";
import type { UploadContext } from "./upload-term.ts";
import { DAY_MS } from "../../host/time/time-units.ts";

/**
 * Time between a follower's probes of a bucket that the leader fails to write. It exceeds S3_STALL_MS plus BACKUP_RETRY_MS_MAX.
 */
const BACKUP_PROBE_MS_MIN = 30_000;
/** The time between probes doubles with each takeover up to this limit, so that takeovers that do not help become rare. */
const BACKUP_PROBE_MS_MAX = 3_600_000;
/** The time between probes returns to its minimum after this long without a takeover. */
const BACKUP_PROBE_RESET_MS = DAY_MS;

/** A period in which one leader fails without progress. */
interface Stall {
  readonly report: BackupReport;
  probeAt: number;
  wasReachable: boolean;
}

export class Standby {
  readonly #context: UploadContext;
  #stall: Stall | undefined;
  #delayMs = BACKUP_PROBE_MS_MIN;
  #tookOverAt = Number.NEGATIVE_INFINITY;

  constructor(context: UploadContext) {
    this.#context = context;
  }

  /** Called periodically. `candidate` is this member's ID if it is a voter that follows another. */
  onReport(report: BackupReport | undefined, candidate: string | undefined): void {
    const { bucket, clock } = this.#context;
    if (candidate === undefined || report?.status.error === undefined || report.status.url !== bucket.url) {
      this.#stall = undefined;
      return;
    }
    const stall = this.#stall;
    if (stall?.report.term !== report.term || stall.report.status.lastSuccessAtMs !== report.status.lastSuccessAtMs)
      this.#stall = { report, probeAt: this.#nextProbeAt(), wasReachable: false };
    else if (clock.now() >= stall.probeAt) void this.#probe(stall, candidate);
  }

  /** The jitter keeps two followers from asking at once. */
  #nextProbeAt(): number {
    const { clock, random } = this.#context;
    if (clock.now() > this.#tookOverAt + BACKUP_PROBE_RESET_MS) this.#delayMs = BACKUP_PROBE_MS_MIN;
    return clock.now() + withJitter(this.#delayMs, random, 1, 1.5);
  }

  /** Never rejects. */
  async #probe(stall: Stall, candidate: string): Promise<void> {
    const { bucket, source, clock, log, policy } = this.#context;
    stall.probeAt = Number.POSITIVE_INFINITY;
    const name = `probes/${candidate}`;
    const isReachable = await bucket
      .create(name, Uint8Array.of(0x0a))
      // Credentials without permission to delete are enough if nothing is pruned.
      .then(() =>
        bucket.delete(name).catch((error: Error) => (Number.isFinite(policy.retentionMs) ? Promise.reject(error) : undefined)),
      )
      .then(
        () => true,
        () => false,
      );
    if (isReachable && stall.wasReachable && stall === this.#stall) {
      this.#tookOverAt = clock.now();
      this.#delayMs = nextBackoff(this.#delayMs, BACKUP_PROBE_MS_MIN, BACKUP_PROBE_MS_MAX);
      /**
       * @message requesting leadership, because this member can write to the backup
       * @message failed to take over the backup
       * Only the leader uploads, and it cannot, so another member tries to replace it. Check the leader's backup settings
       * and network.
       */
      const message = "requesting leadership, because this member can write to the backup and the leader cannot";
      log({ level: "warn", message, fields: { reason: stall.report.status.error! } });
      await source.moveLeader(candidate).catch((error: unknown) => {
        log({ level: "warn", message: "failed to take over the backup", fields: { reason: messageOf(error) } });
      });
    }
    stall.wasReachable = isReachable;
    stall.probeAt = this.#nextProbeAt();
  }
}
