/**
 * Runs a step sequence on two fresh servers and finds the first difference. Can also shrink a
 * failing sequence.
 */
import { isDeepStrictEqual } from "node:util";
import { RULES, type Rule, type StepContext } from "./differential-rules.ts";
import { Side } from "./differential-side.ts";
import { resolve, formatStep, type Step } from "./differential-steps.ts";
import type { Etcd } from "./wire.ts";
import { until } from "../../host/test/until.ts";

/** The first difference between two servers. */
export interface Difference {
  /** Number of steps taken, including the one that differs. */
  readonly steps: number;
  readonly step: Step;
  readonly theirs: unknown;
  readonly ours: unknown;
}

/** Two fresh servers. */
export interface Pair {
  readonly theirs: Side;
  readonly ours: Side;
  /** The etcd version. */
  readonly version: Etcd["version"];
  /** Number of members on each side. */
  readonly members: number;
  /** Whether the servers are processes that can be stopped and started. */
  readonly canStop: boolean;
  close(): Promise<void>;
}

const DELIVERY_MS_MAX = 1_500;

/**
 * Returns the first difference, if any. `ruleCounts` counts the rules that were needed, and how often
 * servers were stopped, started or made leader.
 */
export async function compare(
  open: () => Promise<Pair>,
  steps: readonly Step[],
  ruleCounts: Map<string, number>,
): Promise<Difference | undefined> {
  const pair = await open();
  try {
    return await new Comparison(pair, ruleCounts).run(steps);
  } finally {
    await pair.close();
  }
}

class Comparison {
  readonly #pair: Pair;
  readonly #ruleCounts: Map<string, number>;
  /** The rules for this etcd version. */
  readonly #rules: readonly Rule[];
  readonly #compacted = new Set<number>();
  #revision = 1;

  constructor(pair: Pair, ruleCounts: Map<string, number>) {
    this.#pair = pair;
    this.#rules = RULES.filter(({ etcdVersion }) => etcdVersion === undefined || etcdVersion === pair.version);
    this.#ruleCounts = ruleCounts;
  }

  async run(steps: readonly Step[]): Promise<Difference | undefined> {
    const { theirs, ours } = this.#pair;
    await Promise.all([theirs.start(), ours.start()]);
    for (const [i, template] of steps.entries()) {
      const difference = await this.#runStep(template);
      if (difference !== undefined) return { ...difference, steps: i + 1 };
    }
    const last = steps.at(-1)!;
    for (let member = 0; member < this.#pair.members; member++) {
      const difference = await this.#runStep({ kind: "start", member });
      if (difference !== undefined) return { ...difference, steps: steps.length };
    }
    const mismatch = (await this.#settle(last)) ?? (await this.#compareMembers(last));
    return mismatch === undefined ? undefined : { ...mismatch, steps: steps.length };
  }

  /** All members of one cluster must have the same data. */
  async #compareMembers(step: Step): Promise<Omit<Difference, "steps"> | undefined> {
    const [theirs, ours] = await Promise.all([this.#pair.theirs.hashes(this.#revision), this.#pair.ours.hashes(this.#revision)]);
    return new Set(theirs).size === 1 && new Set(ours).size === 1 ? undefined : { step, theirs, ours };
  }

  async #runStep(template: Step): Promise<Omit<Difference, "steps"> | undefined> {
    const { theirs, ours } = this.#pair;
    const unlocksOtherKey =
      template.kind === "concurrency" && template.method === "Unlock" && (await theirs.isOtherKey(template));
    const context = (): StepContext => ({
      unlocksOtherKey,
      hasFutureWatch: (stream) => ours.hasFutureWatch(stream, this.#revision),
      hasCompactedWatch: (stream) => ours.hasCompactedWatch(stream),
      oldest: Math.max(0, ...this.#compacted),
      newest: this.#revision,
      canStop: this.#pair.canStop,
    });
    let step = resolve(template, this.#revision) as Step;
    if (ours.isInapplicable(step)) return undefined;
    if (this.#rules.some((rule) => this.#applies(rule.description, rule.skips?.(step, context())))) return undefined;
    // Before canceling a watch or requesting progress, wait until both servers have sent all
    // events. Otherwise the order could differ.
    const isCompaction = step.kind === "call" && step.method === "Compact";
    if (isCompaction || (step.kind !== "call" && step.kind !== "concurrency" && step.kind !== "keepAlive")) {
      const mismatch = await this.#settle(step);
      if (mismatch !== undefined) return mismatch;
      step = resolve(template, this.#revision) as Step;
      if (this.#rules.some((rule) => this.#applies(rule.description, rule.skips?.(step, context())))) return undefined;
    }
    const [expected, actual] = (await Promise.all([theirs.runStep(step), ours.runStep(step)])).map(normalizeOutcome);
    if (step.kind === "stop" || step.kind === "start" || step.kind === "moveLeader") this.#applies(step.kind, true);
    this.#revision = Math.max(this.#revision, revisionOf(expected), revisionOf(actual));
    if (step.kind === "call" && step.method === "Compact" && typeof expected === "object")
      this.#compacted.add((step.request as { readonly revision: number }).revision);
    if (isDeepStrictEqual(expected, actual)) return undefined;
    if (this.#rules.some((rule) => this.#applies(rule.description, rule.allows?.(step, expected, actual)))) return undefined;
    return { step, theirs: expected, ours: actual };
  }

  #applies(description: string, applies: boolean | undefined): boolean {
    if (applies === true) this.#ruleCounts.set(description, (this.#ruleCounts.get(description) ?? 0) + 1);
    return applies === true;
  }

  /** Waits until both servers' watches have received all events, then compares them. */
  async #settle(step: Step): Promise<Omit<Difference, "steps"> | undefined> {
    const { theirs, ours } = this.#pair;
    const revisions = await Promise.all([theirs.putSentinel(), ours.putSentinel()]);
    if (revisions[0] !== revisions[1]) return { step, theirs: revisions[0], ours: revisions[1] };
    this.#revision = revisions[0];
    await Promise.all([theirs.waitForRevision(revisions[0]), ours.waitForRevision(revisions[0])]);
    // Watches that started in the past may still be catching up.
    const received = (): readonly [ReadonlyMap<string, unknown>, ReadonlyMap<string, unknown>] => [
      theirs.received(this.#compacted),
      ours.received(this.#compacted),
    ];
    await until(() => isDeepStrictEqual(...received()), DELIVERY_MS_MAX).catch(() => {});
    const faults = ours.faults();
    if (faults.length > 0) return { step, theirs: [], ours: faults };
    const [expected, actual] = received();
    for (const watch of new Set([...expected.keys(), ...actual.keys()])) {
      const [a, b] = [expected.get(watch), actual.get(watch)];
      if (!isDeepStrictEqual(a, b))
        return { step, theirs: { watch, ...firstDifference(a, b) }, ours: { watch, ...firstDifference(b, a) } };
    }
    return undefined;
  }
}

function firstDifference(received: unknown, other: unknown): object {
  if (!Array.isArray(received) || !Array.isArray(other)) return { received };
  const from = received.findIndex((item, i) => !isDeepStrictEqual(item, other[i]));
  return from < 0
    ? { receivedCount: received.length }
    : { position: from, received: received.slice(Math.max(0, from - 1), from + 2) };
}

/**
 * Strips what varies between runs: a lease's remaining TTL, the order of its keys, and randomly
 * assigned IDs.
 */
function normalizeOutcome(outcome: unknown): unknown {
  if (typeof outcome !== "object" || outcome === null || Array.isArray(outcome)) return outcome;
  const { TTL, grantedTTL, keys, leases } = outcome as {
    TTL?: string;
    grantedTTL?: string;
    keys?: string[];
    leases?: { ID: string }[];
  };
  return {
    ...outcome,
    ...(grantedTTL === undefined ? {} : { TTL: Number(grantedTTL) - Number(TTL) < 60 ? "granted" : TTL }),
    ...(keys === undefined ? {} : { keys: keys.toSorted() }),
    ...(leases === undefined ? {} : { leases: leases.map(({ ID }) => ID).toSorted() }),
  };
}

function revisionOf(outcome: unknown): number {
  return Number((outcome as { readonly header?: { readonly revision?: string } } | undefined)?.header?.revision ?? 0);
}

/** Shrinks a sequence that shows a difference, within the given time. */
export async function shrink(
  open: () => Promise<Pair>,
  steps: readonly Step[],
  initial: Difference,
  maxShrinkMs: number,
): Promise<{ readonly steps: readonly Step[]; readonly difference: Difference }> {
  const deadlineMs = performance.now() + maxShrinkMs;
  let best = steps.slice(0, initial.steps);
  let difference = initial;
  for (let size = Math.ceil(best.length / 2); ; size = Math.ceil(size / 2)) {
    // Keep the last step, which shows the difference.
    for (let from = Math.max(0, best.length - 1 - size); from >= 0; from -= size) {
      if (performance.now() > deadlineMs) return { steps: best, difference };
      const candidate = [...best.slice(0, from), ...best.slice(from + size, best.length - 1), best.at(-1)!];
      if (candidate.length >= best.length) break;
      const result = await compare(open, candidate, new Map());
      if (result === undefined) continue;
      best = candidate.slice(0, result.steps);
      difference = result;
    }
    if (size === 1) return { steps: best, difference };
  }
}

/** Formats a difference as text. */
export function formatDifference(seed: number, steps: readonly Step[], difference: Difference): string {
  const lines = steps.map((step, i) => `  ${i + 1}. ${formatStep(step)}`);
  return [
    `seed ${seed}: at step ${difference.steps}, ${formatStep(difference.step)}`,
    `theirs: ${JSON.stringify(difference.theirs)}`,
    `ours:   ${JSON.stringify(difference.ours)}`,
    `after the steps`,
    ...lines,
  ].join("\n");
}
