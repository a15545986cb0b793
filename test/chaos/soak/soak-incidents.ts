/** Finds the cause of each error of the soak, by what else happened while its call waited. */

/** On the monotonic clock, which all processes of a machine share. */
export interface Period {
  readonly fromMs: number;
  readonly toMs: number;
}

/** A rejected call, or an error that background work has reported or logged. The latter has no duration. */
export interface SoakError extends Period {
  readonly operation: string;
  /** Such as "TIMEOUT, quorum". */
  readonly code: string;
  readonly message: string;
}

/** An error has the first cause that fits, so these are ordered from cause to effect. */
const CAUSES = [
  "the machine stalled",
  "the disk stalled",
  "the bucket stalled",
  "other processes took the CPUs",
  "a slow log sync",
  "a GC pause",
  "a blocked event loop",
  "no leader",
  "a killed replica",
  "saturated CPUs",
] as const;
/**
 * Only these excuse a failed call, because they are measured outside the replicas. A kill does not: callers must not notice a
 * failover. Nor does a replica's own slow sync or pause, which it may have caused itself.
 */
const EXCUSES: readonly string[] = [
  "the machine stalled",
  "the disk stalled",
  "the bucket stalled",
  "other processes took the CPUs",
] satisfies Disturbance["cause"][];

/** The code with which a worker reports that it has claimed a job of a dead one. Only this error is expected after a kill. */
export const STALLED_JOB = "LOST, a stalled job";
const TAKEOVER = "a killed replica's jobs ran again";
/** The TTL of its lease, which a new leader may restart, and time for the claim. */
const TAKEOVER_MS_MAX = 15_000;

/** Something that may delay a call. Log records are shown in timelines, but are never a cause. */
export interface Disturbance extends Period {
  readonly cause: (typeof CAUSES)[number] | "a log record" | "a slow request";
  readonly text?: string;
}

/** Shorter stalls are not recorded. */
export const STALL_MS_MIN = 100;
/** The default timeout. An error that came sooner may result from an outage that began before its call. */
const LOOKBACK_MS = 5_000;
/** A cause must cover this fraction of the wait. */
const COVERAGE_MIN = 1 / 2;
const TIMELINE_LINES_PER_CAUSE_MAX = 12;

/** Consecutive errors with one cause. */
export interface Incident {
  readonly cause: string;
  readonly isExcused: boolean;
  /** By replica, operation and code. */
  readonly errors: Readonly<Record<string, number>>;
  /** The first error of each kind, and the longest disturbances of each kind around them, in order of time. */
  readonly timeline: readonly string[];
}

type Sourced<T> = T & { readonly source: string };

const lengthOf = ({ fromMs, toMs }: Period): number => toMs - fromMs;
const waitOf = ({ fromMs, toMs }: Period): Period => ({ fromMs: Math.min(fromMs, toMs - LOOKBACK_MS), toMs });
const byStart = (a: Period, b: Period): number => a.fromMs - b.fromMs;

/** Periods that overlap, such as those of several replicas, count once. */
function coveredMs(wait: Period, sortedPeriods: readonly Period[]): number {
  let [totalMs, coveredUntilMs] = [0, wait.fromMs];
  for (const { fromMs, toMs } of sortedPeriods) {
    const endMs = Math.min(toMs, wait.toMs);
    totalMs += Math.max(0, endMs - Math.max(fromMs, coveredUntilMs));
    coveredUntilMs = Math.max(coveredUntilMs, endMs);
  }
  return totalMs;
}

function findCause(error: SoakError, periods: ReadonlyMap<string, readonly Period[]>): string {
  const isRecent = ({ fromMs }: Period): boolean => fromMs <= error.toMs && error.toMs <= fromMs + TAKEOVER_MS_MAX;
  if (error.code === STALLED_JOB && periods.get("a killed replica")?.some(isRecent) === true) return TAKEOVER;
  const wait = waitOf(error);
  return CAUSES.find((cause) => coveredMs(wait, periods.get(cause) ?? []) >= COVERAGE_MIN * lengthOf(wait)) ?? "no known cause";
}

export class IncidentLog {
  readonly #originMs: number;
  readonly #errors: Sourced<SoakError>[] = [];
  readonly #disturbances: Sourced<Disturbance>[] = [];

  /** Times are shown as seconds since `originMs`. */
  constructor(originMs: number) {
    this.#originMs = originMs;
  }

  /** Returns its line of the timeline. */
  addError(source: string, error: SoakError): string {
    this.#errors.push({ ...error, source });
    return this.#describe({ ...error, source });
  }

  /** Returns its line of the timeline. */
  addDisturbance(source: string, disturbance: Disturbance): string {
    this.#disturbances.push({ ...disturbance, source });
    return this.#describe({ ...disturbance, source });
  }

  /** Call at the end, because a stall is reported only once it is over. */
  classify(): readonly Incident[] {
    const disturbances = this.#disturbances.toSorted(byStart);
    const periods = new Map(disturbances.map(({ cause }) => [cause, [] as Sourced<Disturbance>[]]));
    for (const each of disturbances) periods.get(each.cause)!.push(each);
    const groups: { cause: string; fromMs: number; toMs: number; errors: Sourced<SoakError>[] }[] = [];
    for (const error of this.#errors.toSorted((a, b) => a.toMs - b.toMs)) {
      const wait = waitOf(error);
      const cause = findCause(error, periods);
      const group = groups.findLast((each) => each.cause === cause && each.toMs >= wait.fromMs);
      if (group === undefined) groups.push({ cause, ...wait, errors: [error] });
      else {
        group.fromMs = Math.min(group.fromMs, wait.fromMs);
        group.toMs = wait.toMs;
        group.errors.push(error);
      }
    }
    return groups.map(({ cause, fromMs, toMs, errors }) => {
      const counts: Record<string, number> = {};
      const firsts = errors.filter(({ source, operation, code }) => {
        const name = `${source}, ${operation}: ${code}`;
        counts[name] = (counts[name] ?? 0) + 1;
        return counts[name] === 1;
      });
      const nearby = (cause === TAKEOVER ? [] : [...periods.values()]).flatMap((ofCause) =>
        ofCause
          .filter((each) => each.toMs >= fromMs - LOOKBACK_MS && each.fromMs <= toMs + LOOKBACK_MS)
          .toSorted((a, b) => lengthOf(b) - lengthOf(a))
          .slice(0, TIMELINE_LINES_PER_CAUSE_MAX),
      );
      const timeline = [...firsts, ...nearby].toSorted(byStart).map((each) => this.#describe(each));
      return { cause, isExcused: cause === TAKEOVER || EXCUSES.includes(cause), errors: counts, timeline };
    });
  }

  #describe(entry: Sourced<SoakError | Disturbance>): string {
    const start = `${((entry.fromMs - this.#originMs) / 1_000).toFixed(2)} s`;
    const duration = lengthOf(entry) >= 1 ? ` for ${Math.round(lengthOf(entry))} ms` : "";
    const text = "code" in entry ? `${entry.operation} failed with ${entry.code}: ${entry.message}` : (entry.text ?? entry.cause);
    return `${start}${duration}, ${entry.source}: ${text}`;
  }
}

export const countErrors = ({ errors }: Incident): number => Object.values(errors).reduce((sum, count) => sum + count, 0);

export function* checkIncidents(incidents: readonly Incident[]): Generator<string> {
  for (const incident of incidents) {
    if (incident.isExcused) continue;
    const [first] = Object.keys(incident.errors);
    yield `no stall of the machine explains ${countErrors(incident)} errors with ${incident.cause} (first: ${first})`;
  }
}
