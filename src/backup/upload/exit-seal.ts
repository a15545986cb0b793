/**
 * Seals a cluster from the backup thread, while the application's thread is blocked in its exit listener
 * (docs/decisions/177-seal-in-the-exit-listener.md). The steps are those of a replica that closes.
 */
import type { CallSender } from "../../client/calls/call-sender.ts";
import type { MemberId } from "../../core/raft/configuration.ts";
import type { Clock } from "../../host/time/clock.ts";
import { encodeJson } from "../../host/text.ts";
import type { Bucket } from "../buckets/bucket.ts";
import type { Uploader } from "./uploader.ts";

/** What the ledger needs written, as plain data. */
export interface SealTemplate {
  /** The object of the cluster's claim, and the epoch in which it was read. */
  readonly claimName: string;
  readonly epoch: string | undefined;
  readonly sealName: string;
  /** The seal's fields, except for those that are known only at the end. */
  readonly fields: object;
}

export interface ExitSealContext {
  readonly calls: CallSender;
  readonly clock: Clock;
  readonly uploader: Uploader;
  readonly ledgerBucket: Bucket;
  /** Called once this thread's connection is known to lead to the right store. */
  onVerified(): void;
  /** Whether the node's latest status has the seal. */
  isSealed(): boolean;
}

/** Resolves when the seal is in the ledger, or a learner has taken over instead. Rejects as the node or a bucket does. */
export async function sealFromBackupThread(
  { calls, clock, uploader, ledgerBucket, onVerified, isSealed }: ExitSealContext,
  { id, template, timeoutMs }: { readonly id: MemberId; readonly template: SealTemplate; readonly timeoutMs: number },
): Promise<void> {
  const { claimName, epoch, sealName, fields } = template;
  // If the store is unreachable, the cluster stays unsealed in its log too, and a restart simply resumes it.
  if ((await ledgerBucket.get(claimName, epoch)) === undefined) throw new Error(`${ledgerBucket.url} lacks this cluster's claim`);
  onVerified();
  if (!isSealed()) await calls.changeMember({ what: "leave", id, seals: true }, timeoutMs).reply;
  // The status may arrive after the response.
  await calls.inspect(timeoutMs).reply;
  if (!isSealed()) return;
  // A linearizable read, after which the seal is committed and applied.
  const { index } = (await calls.members(timeoutMs).reply).members;
  if (!(await uploader.flush())) throw new Error("the upload was interrupted");
  const seal = { index, timeMs: Math.floor(clock.wallNow()), epoch: await ledgerBucket.readEpoch?.() };
  await ledgerBucket.create(sealName, encodeJson({ ...fields, ...seal }));
}
