/**
 * Runs the shipped uploader on every member, and checks that each revision that one of them reported as
 * restorable can be restored and equals the cluster's state at that revision.
 */
import { ObjectCodec } from "../../../src/backup/object-codec.ts";
import type { BackupPolicy } from "../../../src/backup/options.ts";
import { BackupReader } from "../../../src/backup/restore/backup-reader.ts";
import { Replay, replayPlan } from "../../../src/backup/restore/replay.ts";
import { planRestore } from "../../../src/backup/restore/restore-plan.ts";
import { verifyTimeline } from "../../../src/backup/restore/verify.ts";
import { readTimelines, type Timeline } from "../../../src/backup/timeline.ts";
import { Uploader } from "../../../src/backup/upload/uploader.ts";
import type { CallSender } from "../../../src/client/calls/call-sender.ts";
import type { KvMachine } from "../../../src/core/kv/machine/machine.ts";
import { internalsOf } from "../../../src/engine/engine-internals.ts";
import type { Clock } from "../../../src/host/time/clock.ts";
import type { ObservedCluster } from "../observed-cluster.ts";
import { SimBucket } from "../sim-bucket.ts";
import { CheckFailure } from "./history.ts";
import type { FaultyNode } from "../../../src/testing/test/faulty-cluster.ts";

const codec = new ObjectCodec("0123456789abcdef0123456789abcdef");
/** Each sampled revision costs a restore. */
const SAMPLES_MAX = 20;
/** A restore needs its clock only to yield. */
export const IMMEDIATE_CLOCK: Clock = {
  now: () => 0,
  wallNow: () => 0,
  setTimer: () => ({ cancel() {} }),
  defer: (run) => run(),
};

export class BackupChecker {
  readonly bucket: SimBucket;
  /** Every revision that was reported as restorable. */
  readonly reported: Set<number> = new Set();
  /** The highest sequence that was reported as restorable. */
  reportedSequence = 0;
  readonly #cluster: ObservedCluster;
  readonly #policy: BackupPolicy;

  constructor(cluster: ObservedCluster, policy: BackupPolicy) {
    this.#cluster = cluster;
    this.#policy = policy;
    this.bucket = new SimBucket(cluster.random.split("bucket"));
  }

  attach({ name, boot, process, engine }: FaultyNode): void {
    const { calls, clock } = internalsOf(engine!)!.context;
    const observed: Pick<CallSender, "request" | "send" | "members" | "snapshot" | "moveLeader"> = {
      request: calls.request.bind(calls),
      members: calls.members.bind(calls),
      moveLeader: calls.moveLeader.bind(calls),
      snapshot: calls.snapshot.bind(calls),
      send: (message) => {
        const revision = message.kind === "backupReport" ? message.report.status.restorableRevision : undefined;
        if (revision !== undefined) this.reported.add(revision);
        if (message.kind === "backupReport")
          this.reportedSequence = Math.max(this.reportedSequence, message.report.restorableSequence ?? 0);
        calls.send(message);
      },
    };
    const random = this.#cluster.random.split(`uploader ${name} ${boot}`);
    const log = ({ message }: { readonly message: string }): void => this.#cluster.scheduler.note(`${name}: ${message}`);
    new Uploader({
      calls: observed as CallSender,
      clock,
      random,
      codec,
      log,
      bucket: this.bucket.open(process),
      policy: this.#policy,
      partBytes: 4_096,
      incrementsKept: 20,
    });
  }

  /** Changes the bucket's faults twice a second, and heals it after `durationMs`. */
  injectFaults(durationMs: number): void {
    const random = this.#cluster.random.split("bucket faults");
    const set = (failureRate: number, maxLatencyMs: number, isFull: boolean): void =>
      void Object.assign(this.bucket, { failureRate, maxLatencyMs, isFull });
    for (let atMs = 0; atMs < durationMs; atMs += 500)
      this.#cluster.scheduler.after(atMs, () =>
        set(random.pick([0, 0, 0, 0.2, 1]), random.pick([5, 20, 20, 600]), random.chance(0.1)),
      );
    this.#cluster.scheduler.after(durationMs, () => set(0, 5, false));
  }

  #createReader(): BackupReader {
    return new BackupReader({
      bucket: this.bucket.open(),
      codec,
      clock: IMMEDIATE_CLOCK,
      random: this.#cluster.random.split("restore"),
    });
  }

  async restoreNewest(): Promise<KvMachine> {
    const reader = this.#createReader();
    return (await replayPlan(reader, planRestore("bucket", readTimelines(await reader.list()), codec.keyId, {}), {})).kv;
  }

  /** Checks the reported revisions that the retention period covers. Rejects with CheckFailure. */
  async check(): Promise<void> {
    const { model } = this.#cluster.observer;
    const reader = this.#createReader();
    const timelines = readTimelines(await reader.list());
    if (timelines.length !== 1) throw new CheckFailure("backup", `the bucket has ${timelines.length} timelines`);
    // The margin covers the difference between a member's clock and the scheduler's.
    const horizon = model.appliedAt(model.revision) - this.#policy.retentionMs + 100;
    const text = new TextDecoder();
    const isRetained = (revision: number): boolean => revision >= model.revision || model.appliedAt(revision + 1) >= horizon;
    // A report also promises the revisions before it.
    const inner = await findInnerRevisions(reader, timelines[0]!);
    for (const toRevision of new Set([...[...this.reported].filter(isRetained), ...inner])) {
      const { kv } = await (async () =>
        replayPlan(reader, planRestore("bucket", timelines, codec.keyId, { toRevision }), { toRevision }))().catch(
        (error: unknown) =>
          Promise.reject(new CheckFailure("backup", `revision ${toRevision} cannot be restored: ${String(error)}`)),
      );
      const { table } = kv;
      const restored: string[] = [];
      const cursor = table.cursor({ start: new Uint8Array(0), end: undefined }, "ascending", 0);
      for (let ref = cursor.next(); ref !== 0; ref = cursor.next())
        if (table.version(ref) > 0)
          restored.push(
            `${text.decode(table.key(ref))} ${table.revision(ref)} ${table.version(ref)} ${text.decode(table.value(ref))}`,
          );
      const expected = model
        .range("", toRevision)
        .map(({ key, modRevision, version, value }) => `${key} ${modRevision} ${version} ${value}`);
      if (kv.revision !== toRevision || restored.join("\n") !== expected.join("\n"))
        throw new CheckFailure("backup", `revision ${toRevision} was restored with different data, at revision ${kv.revision}`);
    }
    await verifyTimeline(reader, undefined);
  }
}

/** Returns a sample of the revisions at which a restore must stop early: inside a log entry, or inside an increment. */
async function findInnerRevisions(reader: BackupReader, timeline: Timeline): Promise<readonly number[]> {
  const [inEntries, inIncrements]: [number[], number[]] = [[], []];
  for (const chain of timeline.chains(codec.keyId)) {
    const replay = new Replay(reader, {});
    let previous = chain[0].revision;
    replay.onEntry = ({ revision }) => {
      if (revision > previous + 1) inEntries.push(previous + 1, revision - 1);
      previous = revision;
      return undefined;
    };
    for await (const part of reader.download(timeline, chain)) await replay.add(part);
    inIncrements.push(...chain.map(({ revision }) => revision - 1).filter((revision) => revision >= chain[0].revision));
  }
  return [inEntries, inIncrements].flatMap((all) => all.filter((_, at) => at % Math.ceil(all.length / SAMPLES_MAX) === 0));
}
