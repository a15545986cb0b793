/** Records what the replicas of a simulated day do, and every guarantee that they violate. */
import type { SkippedRun } from "../tasks/api.ts";
import type { LockContext } from "../locks/api.ts";

type QueueGuarantee = "job lost" | "job owner" | "job completed twice" | "job concurrency" | "job rate";

export const BURST_GUARANTEES = ["burst finished", "burst once", "burst order", "burst wakeup"] as const;

export const TENANT_GUARANTEES = [
  "group order",
  "group limit",
  "group progress",
  "debounce",
  "cancellation",
  "checkpoint",
  "stored schedule",
] as const;

export const COORDINATION_GUARANTEES = [
  "item owner",
  "item unowned",
  "item balance",
  "permits",
  "exclusion",
  "lock progress",
] as const;

export type SoakGuarantee =
  | "signal"
  | "token"
  | "register"
  | "duplicate occurrence"
  | "unreported occurrence"
  | "presence"
  | "view"
  | "progress"
  | "error"
  | "rate limit"
  | "rate limit progress"
  | QueueGuarantee
  | (typeof BURST_GUARANTEES)[number]
  | (typeof TENANT_GUARANTEES)[number]
  | (typeof COORDINATION_GUARANTEES)[number];

export interface SoakHolder {
  readonly held: LockContext;
  readonly signal: AbortSignal;
  isAlive(): boolean;
  /** Returns whether the holder's process has been running long enough for its timers to fire. */
  isAwake(): boolean;
}

/** A counter in an external system that rejects fencing tokens lower than the highest that it has seen. */
interface FencedCounter {
  token: number;
  value: number;
}

export class SoakChecker {
  readonly violations: { readonly guarantee: SoakGuarantee; readonly text: string }[] = [];
  readonly counts: Record<string, number> = {};
  readonly #holders = new Map<string, SoakHolder>();
  readonly #counters = new Map<string, FencedCounter>();
  readonly #started = new Set<number>();
  readonly #skipped = new Set<number>();
  readonly #unconfirmed = new Set<number>();

  count(counter: string): void {
    this.counts[counter] = (this.counts[counter] ?? 0) + 1;
  }

  check(condition: boolean, guarantee: SoakGuarantee, text: string): void {
    if (!condition) this.violations.push({ guarantee, text });
  }

  onHolder(name: string, holder: SoakHolder): void {
    const previous = this.#holders.get(name);
    this.#holders.set(name, holder);
    this.count(`holders of ${name}`);
    if (previous === undefined) return;
    const text = `${name} went from token ${previous.held.token} to ${holder.held.token}`;
    this.check(holder.held.token > previous.held.token, "token", text);
    if (previous.isAwake()) this.check(previous.signal.aborted, "signal", `${text} before the signal aborted`);
    if (previous.isAlive()) this.check(previous.held.remainingMs() === 0, "signal", `${text} while time remained`);
  }

  read(name: string, token: number): number {
    const counter = this.#counters.get(name) ?? { token, value: 0 };
    this.#counters.set(name, counter);
    counter.token = Math.max(counter.token, token);
    return counter.value;
  }

  write(name: string, { token, value }: FencedCounter): void {
    const counter = this.#counters.get(name)!;
    if (token < counter.token) return this.count("writes rejected by fencing token");
    this.check(value === counter.value + 1, "register", `token ${token} of ${name} wrote ${value} over ${counter.value}`);
    counter.value = value;
    this.count(`writes under ${name}`);
  }

  onStarted(scheduledAt: Date): void {
    this.#settle(scheduledAt, this.#started);
    this.count("occurrences started");
  }

  onSkipped({ scheduledAt, reason }: SkippedRun): void {
    if (reason === "unconfirmed") this.#unconfirmed.add(scheduledAt.getTime());
    else this.#settle(scheduledAt, this.#skipped);
    this.count(`occurrences ${reason}`);
  }

  #settle(scheduledAt: Date, target: Set<number>): void {
    const occurrence = scheduledAt.getTime();
    this.check(
      !this.#started.has(occurrence) && !this.#skipped.has(occurrence),
      "duplicate occurrence",
      scheduledAt.toISOString(),
    );
    target.add(occurrence);
  }

  checkReported(occurrence: number): void {
    const isReported = this.#started.has(occurrence) || this.#skipped.has(occurrence) || this.#unconfirmed.has(occurrence);
    this.check(isReported, "unreported occurrence", new Date(occurrence).toISOString());
  }
}
