/** What the replicas of the soak do, and how they report it. */

/** Each replica starts one call of each kind at this interval, whether or not the last one has finished. */
export const CALL_INTERVAL_MS = 30;
export const CALL_KINDS = ["job", "lock", "limit", "broadcast"] as const;
export type CallKind = (typeof CALL_KINDS)[number];

/** One key of this limiter is hit far more often than it allows. */
export const CONTENDED_LIMIT = { max: 20, windowMs: 10_000 } as const;
/** Every job whose ID ends in 0 increments this key in the transaction that completes it. */
export const COMPLETIONS_KEY = "completions";
export const isCounted = (jobId: string): boolean => jobId.endsWith("0");

export type SoakCommand = { readonly kind: "lead" | "stopLoad" | "isDrained" | "readCompletions" };

export interface Hold {
  readonly name: string;
  readonly token: number;
  /** On the monotonic clock, which all processes of a machine share. */
  readonly fromMs: number;
  readonly toMs: number;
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
  | { readonly kind: "rejected" | "logged"; readonly text: string };
