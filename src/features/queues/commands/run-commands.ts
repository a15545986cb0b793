/**
 * The commands of workers. A run has a fencing token, and lasts as long as its lock, or else as its worker's lease. A lock
 * is a secret that the worker chooses, with an expiry that it renews. Whoever knows the secret can end the run. Revoking a lease
 * means that its worker has stopped, and ends the runs with locks too.
 */
import type { CommandDeclarations } from "../../../core/kv/declarations/command-set.ts";
import {
  FLAG,
  LEASE,
  type Layout,
  OPTIONAL_FLAG,
  bytesField,
  choiceField,
  codecOf,
  integerField,
  listField,
  optionalField,
  u32Field,
} from "../../../core/kv/declarations/layout.ts";
import {
  JOB_ERROR_BYTES_MAX,
  JOB_PAYLOAD_BYTES_MAX,
  JOB_TEXT_BYTES_MAX,
  QUEUE_BATCH_JOBS_MAX,
  QUEUE_CLAIM_BYTES_MAX,
  QUEUE_CLAIM_BYTES_MIN,
  WORKER_INFO_BYTES_MAX,
} from "../limits.ts";
import {
  ACK_AND_CLAIM_FIXED_BYTES,
  type AckAndClaimResult,
  type AckResult,
  readAckAndClaimResult,
  readAckAndClaimResultAt,
} from "./ack-and-claim-result.ts";
import {
  CALLER_TIME,
  CHANGE,
  COUNT,
  COUNT_OR_INFINITY,
  type CallerClock,
  DELAY,
  ID,
  ID_OR_EMPTY,
  OPENING,
  PLACEMENT,
  type JobPlacement,
  type QueueOpening,
  auditOfJob,
} from "./job-layouts.ts";
import type { RateSettings } from "./queue-settings.ts";

/** How a run ends. An outcome's position is its encoding. */
const RUN_OUTCOMES = [
  /** These four use an attempt. "fail" retries the job if it has attempts left, "retry" always does, and "giveUp" never. */
  "complete",
  "fail",
  "retry",
  "giveUp",
  /** These three requeue the job. "defer" counts how often that has happened, and "unclaim" means that it has not started. */
  "release",
  "defer",
  "unclaim",
  "waitForChildren",
] as const;
export type RunOutcome = (typeof RUN_OUTCOMES)[number];

/** Limits on all jobs in the final state of the one that has finished. With a count of 0, only that job is removed. */
export interface RunRetention {
  readonly maxCount: number;
  readonly maxAgeMs: number;
  /** Maximum number of jobs that are removed for their age. */
  readonly maxRemovals: number;
}

/** A worker's acknowledgment that a run has ended, with its outcome. */
export interface Ack {
  readonly id: Uint8Array;
  readonly token: number;
  /** Proves the ownership instead of the command's lease. A `token` of 0 then matches any run, and so does an empty lock. */
  readonly lock?: Uint8Array | undefined;
  readonly outcome: RunOutcome;
  readonly delayMs: number;
  readonly placement?: JobPlacement | undefined;
  /** The result, the error, or a reference to the only child to wait for. Giving up without an error uses no attempt. */
  readonly value: Uint8Array;
  readonly stack: Uint8Array;
  /** The run goes on instead of completing if the job has been canceled, or has pending or failed children. */
  readonly checksCompletion?: boolean | undefined;
  /** It applies in addition to the queue's. */
  readonly retention?: RunRetention | undefined;
}

export type RunReport = Ack & { readonly lease: string };

/**
 * Registers the worker that holds a lease. A worker numbers its commands, and one that arrives after a higher `serial` claims
 * nothing, so tokens ascend in the order in which the worker has asked for them. If it does not learn the outcome of an
 * ackAndClaim, it registers again. That fences the ackAndClaim, and requeues the jobs whose tokens are above `lastToken`.
 */
export interface WorkerRegistration {
  readonly lease: string;
  readonly serial: number;
  readonly lastToken: number;
  /** The worker is shutting down, so the end of its lease does not count against its jobs. */
  readonly isClosing: boolean;
  /** JSON that describes the worker to operators. */
  readonly info: Uint8Array;
}

/** Poison jobs may have crashed their workers, and wait in a line of their own. "any" takes from that one unless it is empty. */
const CLAIM_LINES = ["ready", "poison", "any"] as const;

/** Acknowledges runs, each with its own result. It then claims jobs, unless it has declined an ack. */
export interface AckAndClaim extends CallerClock {
  /** That of a registered worker. Without it, the runs depend on their locks alone. */
  readonly lease?: string | undefined;
  /** See WorkerRegistration. A worker whose runs have locks needs none, because a claim that it has missed expires. */
  readonly serial?: number | undefined;
  readonly acks: readonly Ack[];
  readonly maxJobs: number;
  /** The size of the claims in the result. */
  readonly maxBytes: number;
  readonly line: (typeof CLAIM_LINES)[number];
  /** The lock of the new runs, which have one if `lockMs` is set. */
  readonly lock?: Uint8Array | undefined;
  readonly lockMs?: number | undefined;
  /** It is stored with the jobs. */
  readonly workerName?: Uint8Array | undefined;
  /** A rate limit with a fixed window, which applies to this claim if the queue has none. */
  readonly rateLimit?: RateSettings | undefined;
  /** If no job is waiting, the claim stands for a moment (standing-claims.ts). The run that it may start has this lock. */
  readonly standingLock?: Uint8Array | undefined;
}

/** No other claim of the worker may have this lock. */
export interface StandingClaimId {
  readonly lease: string;
  readonly lock: Uint8Array;
}

export interface LockRenewal {
  readonly id: Uint8Array;
  readonly lock: Uint8Array;
  readonly lockMs: number;
  /** The run then depends on its lock alone. */
  readonly outlivesWorker?: boolean | undefined;
}

export type RunCommand =
  | ({ readonly kind: "register" } & WorkerRegistration & QueueOpening)
  /** Records whether the worker is known to have received its claims, the default. An unconfirmed claim uses no stall. */
  | { readonly kind: "confirm"; readonly lease: string; readonly isConfirmed: boolean }
  | ({ readonly kind: "ackAndClaim" } & AckAndClaim)
  /** An ackAndClaim that only acknowledges one run, and returns the same result if it is repeated (report-receipts.ts). */
  | ({ readonly kind: "report" } & RunReport)
  | ({ readonly kind: "renewLock" } & LockRenewal)
  /** Ends a standing claim. Its result is whether that had started a job, which then waits again. */
  | ({ readonly kind: "withdrawClaim" } & StandingClaimId)
  /** Requeues a running job whose lock has expired. */
  | { readonly kind: "stall"; readonly id: Uint8Array }
  /** Makes the rate limit allow no claim for this long, and ends a fixed window. Its result is whether a window was open. */
  | ({ readonly kind: "holdClaims"; readonly forMs: number } & QueueOpening);

export interface RunResults extends Readonly<Record<Exclude<RunCommand["kind"], "ackAndClaim" | "report">, boolean>> {
  /** Null if the claims were too large. */
  readonly ackAndClaim: AckAndClaimResult | null;
  readonly report: AckResult;
}

const OF_WORKER = { lease: "lease" };
const OPTIONAL_NAME = optionalField(ID_OR_EMPTY);
const ACK: Layout<Ack> = {
  id: ID,
  token: COUNT,
  lock: OPTIONAL_NAME,
  outcome: choiceField(RUN_OUTCOMES),
  delayMs: DELAY,
  placement: PLACEMENT,
  value: bytesField(0, JOB_PAYLOAD_BYTES_MAX),
  stack: bytesField(0, JOB_TEXT_BYTES_MAX),
  checksCompletion: OPTIONAL_FLAG,
  retention: optionalField(
    codecOf<RunRetention>({ maxCount: COUNT_OR_INFINITY, maxAgeMs: COUNT_OR_INFINITY, maxRemovals: COUNT }),
  ),
};

function isAckValid({ outcome, value }: Ack): boolean {
  return outcome === "complete" || value.length <= JOB_ERROR_BYTES_MAX;
}

/** Returns whether the ack is certain to end a run that its worker owns, and removes no other job. */
function isPlainAck({ lock, outcome, checksCompletion, retention }: Ack): boolean {
  return lock === undefined && outcome !== "waitForChildren" && !checksCompletion && retention === undefined;
}

function isAckAndClaimValid({ lease, lockMs, maxJobs, maxBytes, acks, rateLimit, standingLock }: AckAndClaim): boolean {
  if (standingLock !== undefined && (lease === undefined || lockMs === undefined || rateLimit !== undefined)) return false;
  // Nothing would ever end a run that has neither a lease nor a lock.
  if (maxJobs > 0 && (maxBytes < QUEUE_CLAIM_BYTES_MIN || (lease ?? lockMs) === undefined)) return false;
  return acks.every(isAckValid);
}

export const RUN_COMMANDS: CommandDeclarations<RunCommand, RunResults> = {
  register: {
    ...CHANGE,
    code: 9,
    layout: {
      ...OPENING,
      lease: LEASE,
      serial: COUNT,
      lastToken: COUNT,
      isClosing: FLAG,
      info: bytesField(0, WORKER_INFO_BYTES_MAX),
    },
    audit: { operation: "WorkerRegister", fields: OF_WORKER },
    countsTowardRate: false,
  },
  confirm: {
    ...CHANGE,
    code: 10,
    layout: { lease: LEASE, isConfirmed: FLAG },
    audit: { operation: "WorkerConfirm", fields: OF_WORKER },
    countsTowardRate: false,
  },
  ackAndClaim: {
    ...CHANGE,
    code: 11,
    layout: {
      lease: optionalField(LEASE),
      serial: optionalField(COUNT),
      nowMs: CALLER_TIME,
      maxJobs: u32Field(0, QUEUE_BATCH_JOBS_MAX),
      maxBytes: u32Field(0, QUEUE_CLAIM_BYTES_MAX),
      line: choiceField(CLAIM_LINES),
      lock: OPTIONAL_NAME,
      lockMs: optionalField(DELAY),
      workerName: OPTIONAL_NAME,
      rateLimit: optionalField(codecOf<RateSettings>({ rateMax: integerField(1), rateWindowMs: DELAY })),
      standingLock: optionalField(ID),
      acks: listField(QUEUE_BATCH_JOBS_MAX, ACK),
    },
    isValid: isAckAndClaimValid,
    result: (result) => (result.truncated ? null : (result.decodeBody(readAckAndClaimResultAt) ?? null)),
    resultBytes: ({ acks, maxJobs, maxBytes }) => ACK_AND_CLAIM_FIXED_BYTES + acks.length + (maxJobs && maxBytes),
    permissions: "readWrite",
    audit: { operation: "WorkerExchange", fields: OF_WORKER },
    inTxn: { accepts: ({ maxJobs, acks }) => maxJobs === 0 && acks.length === 1 && isPlainAck(acks[0]!), idBytes: () => 0 },
    isHot: true,
  },
  report: {
    ...CHANGE,
    code: 12,
    layout: { lease: LEASE, ...ACK },
    isValid: (ack) => isAckValid(ack) && isPlainAck(ack),
    result: (result) => (result.truncated ? undefined : readAckAndClaimResult(result.body())?.ackResults[0]),
    permissions: "readWrite",
    audit: auditOfJob("JobReport"),
  },
  renewLock: {
    ...CHANGE,
    code: 13,
    layout: { id: ID, lock: ID_OR_EMPTY, lockMs: DELAY, outlivesWorker: OPTIONAL_FLAG },
    audit: auditOfJob("JobLockRenew"),
    countsTowardRate: false,
  },
  withdrawClaim: {
    ...CHANGE,
    code: 27,
    layout: { lease: LEASE, lock: ID },
    audit: { operation: "WorkerWithdrawClaim", fields: OF_WORKER },
    countsTowardRate: false,
  },
  stall: { ...CHANGE, code: 14, layout: { id: ID }, audit: auditOfJob("JobStall") },
  holdClaims: { ...CHANGE, code: 15, layout: { ...OPENING, forMs: DELAY }, audit: { operation: "QueueHoldClaims" } },
};
