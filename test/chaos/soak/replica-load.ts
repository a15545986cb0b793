/** What the replicas of the soak do, and how they report it. */
import type { Disturbance, Period, SoakError } from "./soak-incidents.ts";
import type { Tally } from "./tally-machine.ts";

/** Reads the monotonic clock, which all processes of a machine share. */
export const now = (): number => Number(process.hrtime.bigint()) / 1e6;

/** Each replica starts one call of each kind at this interval, whether or not the last one has finished. */
export const CALL_INTERVAL_MS = 30;
export const CALL_KINDS = ["job", "lock", "limit", "broadcast", "BullMQ job", "cache write", "cache read", "command"] as const;
export type CallKind = (typeof CALL_KINDS)[number];
/** These start only at every so many intervals, which leaves two cores the capacity to replace a replica. */
export const INTERVALS_PER_CALL: Readonly<Partial<Record<CallKind, number>>> = { "BullMQ job": 3, "cache write": 3, command: 3 };

/** One key of this limiter is hit far more often than it allows. */
export const CONTENDED_LIMIT = { max: 20, windowMs: 10_000 } as const;
/** Every job whose ID ends in 0 increments this key in the transaction that completes it. */
export const COMPLETIONS_KEY = "completions";
export const isCounted = (jobId: string): boolean => jobId.endsWith("0");

export type SoakCommand = {
  readonly kind: "lead" | "stopLoad" | "isDrained" | "readCompletions" | "readTally" | "readEvictions" | "countFailedBullmqJobs";
};

export interface Hold extends Period {
  readonly name: string;
  readonly token: number;
}

/** A set or a deletion, or a read that has returned the value of that set. */
export interface CacheAccess extends Period {
  readonly key: string;
  readonly writeId: string;
}

export type SoakEvent =
  | { readonly kind: "latency"; readonly call: CallKind; readonly ms: number }
  | { readonly kind: "added" | "ran"; readonly id: string }
  | ({ readonly kind: "held" } & Hold)
  | { readonly kind: "allowed" }
  | {
      readonly kind: "message";
      readonly publisher: string;
      readonly serial: number;
      readonly sentAtMs: number;
      readonly atMs: number;
    }
  | { readonly kind: "gap" }
  | { readonly kind: "bullmqAdded" | "bullmqRan" | "bullmqCompleted"; readonly id: string; readonly atMs: number }
  | ({ readonly kind: "cacheWritten" | "cacheHit" } & CacheAccess)
  | { readonly kind: "cacheMiss" }
  | ({ readonly kind: "tallied" } & Tally)
  | { readonly kind: "violation"; readonly text: string }
  | ({ readonly kind: "error" } & SoakError)
  | ({ readonly kind: "disturbance" } & Disturbance);
