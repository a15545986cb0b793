/** The faults of a round, as plain data. The seed determines all of it, but not the timing of the processes. */
import { SimRandom } from "../../../src/testing/simulated/sim-random.ts";
import { LONG_FAULT_MS } from "./limits.ts";

/** A replica's role when the step begins. */
export type Target = "leader" | "follower";
/** Whether traffic stalls, or connections are reset and refused. */
export type Blockage = "held" | "cut";
/** How the platform brings a replica back. An empty disk comes with a new address. */
export type Comeback = "sameAddress" | "newAddress" | "emptyDisk";

export type Fault =
  | { readonly kind: "kill"; readonly target: Target; readonly comeback: Comeback; readonly downMs: number }
  | { readonly kind: "close"; readonly target: Target }
  | { readonly kind: "pause"; readonly target: Target; readonly ms: number }
  | { readonly kind: "partition"; readonly blockage: Blockage; readonly ms: number }
  | {
      readonly kind: "oneWay";
      readonly target: Target;
      readonly blockage: Blockage;
      readonly ms: number;
      readonly isKilled: boolean;
    }
  | {
      readonly kind: "bucketOutage";
      readonly target: Target | "both";
      readonly mode: "slow" | "unreachable";
      readonly ms: number;
    }
  | { readonly kind: "lateClaim"; readonly target: Target; readonly lateMs: number; readonly killAfterMs: number }
  | { readonly kind: "restartBoth"; readonly target: Target; readonly comeback: Comeback; readonly staggerMs: number }
  | { readonly kind: "closeInPartition"; readonly target: Target; readonly bucketDelayMs: number }
  | {
      readonly kind: "twin";
      readonly target: Target;
      readonly original: "running" | "restarted" | "unreachable";
      readonly afterMs: number;
    }
  | { readonly kind: "twinOfSole"; readonly original: "running" | "restarted"; readonly afterMs: number }
  | { readonly kind: "regionalStart"; readonly lagMs: number }
  | {
      readonly kind: "regionalPartition";
      readonly blockage: Blockage;
      readonly lagMs: number;
      readonly heals: "beforeConvergence" | "atConvergence" | "afterStandDown";
    }
  | {
      readonly kind: "promotion";
      readonly target: Target;
      /**
       * What else happens: nothing; the target is killed and returns with its disk; the pair is partitioned while the target
       * stays on the old primary; or the target has just won a tiebreak, which the standby never gets.
       */
      readonly situation: "healthy" | "kill" | "split" | "afterWin";
      /** For how long the standby has missed writes. */
      readonly lagMs: number;
    }
  /** Both replicas lose their disks, this many times in a row, each time `afterMs` after one of them has opened. */
  | { readonly kind: "failedStart"; readonly crashes: number; readonly afterMs: number }
  /** Both replicas are paused until two new ones serve. */
  | { readonly kind: "pauseAll" }
  /** The target loses its disk. The other then does too, or is paused until two new replicas serve. */
  | {
      readonly kind: "inTurn";
      readonly target: Target;
      readonly survivor: "killed" | "paused";
      /** When a stale standby is promoted: as the survivor catches up, once it has promised, or as it gets a peer again. */
      readonly promotion: "never" | "making" | "made" | "withdrawing";
    };

export type StoreKind = "s3" | "postgres";

/** A young cluster has a synchronous backup throughout its round, a "lone" one while it has one voter, and an old one never. */
export interface RoundKind {
  readonly store: StoreKind;
  readonly age: "young" | "lone" | "old";
}

export type FaultKind = Fault["kind"];

/** Each step begins as soon as both replicas are ready. */
export interface Step {
  readonly fault: Fault;
  readonly overlap?: { readonly afterMs: number; readonly fault: Fault };
}

const TARGETS = ["leader", "follower"] as const;
const BLOCKAGES = ["held", "cut"] as const;

const drawMs = (random: SimRandom, minMs: number, maxMs: number): number => Math.round(random.between(minMs, maxMs));
const drawDuration = (random: SimRandom): number =>
  random.chance(0.5) ? drawMs(random, 300, 2_500) : drawMs(random, LONG_FAULT_MS, LONG_FAULT_MS + 2_000);
const drawDelay = (random: SimRandom, maxMs: number): number => (random.chance(0.5) ? 0 : drawMs(random, 1, maxMs));

const DRAW: {
  readonly [Kind in Exclude<FaultKind, "promotion" | "failedStart" | "pauseAll" | "inTurn">]: (
    random: SimRandom,
    target: Target,
  ) => Fault & { readonly kind: Kind };
} = {
  kill: (random, target) => ({
    kind: "kill",
    target,
    comeback: random.pick(["sameAddress", "newAddress", "emptyDisk", "emptyDisk"]),
    downMs: drawDelay(random, 3_000),
  }),
  close: (_, target) => ({ kind: "close", target }),
  pause: (random, target) => ({ kind: "pause", target, ms: drawDuration(random) }),
  partition: (random) => ({ kind: "partition", blockage: random.pick(BLOCKAGES), ms: drawDuration(random) }),
  oneWay(random, target) {
    const ms = drawDuration(random);
    return { kind: "oneWay", target, blockage: random.pick(BLOCKAGES), ms, isKilled: ms >= LONG_FAULT_MS && random.chance(0.6) };
  },
  bucketOutage: (random, target) => ({
    kind: "bucketOutage",
    target: random.chance(0.5) ? "both" : target,
    mode: random.pick(["slow", "unreachable"]),
    ms: drawMs(random, 2_000, 7_000),
  }),
  lateClaim: (random, target) => ({
    kind: "lateClaim",
    target,
    lateMs: drawMs(random, 2_000, 13_000),
    killAfterMs: drawDelay(random, 500),
  }),
  restartBoth: (random, target) => ({
    kind: "restartBoth",
    target,
    comeback: random.pick(["sameAddress", "newAddress"]),
    staggerMs: drawDelay(random, 1_500),
  }),
  closeInPartition: (random, target) => ({ kind: "closeInPartition", target, bucketDelayMs: drawMs(random, 4_000, 7_000) }),
  twin: (random, target) => ({
    kind: "twin",
    target,
    original: random.pick(["running", "restarted", "unreachable"]),
    afterMs: drawDelay(random, 3_000),
  }),
  twinOfSole: (random) => ({
    kind: "twinOfSole",
    original: random.pick(["running", "restarted"]),
    afterMs: drawDelay(random, 3_000),
  }),
  regionalStart: (random) => ({ kind: "regionalStart", lagMs: drawMs(random, 1_000, 4_000) }),
  regionalPartition: (random) => ({
    kind: "regionalPartition",
    blockage: random.pick(BLOCKAGES),
    lagMs: drawMs(random, 1_000, 4_000),
    heals: random.pick(["beforeConvergence", "atConvergence", "afterStandDown"]),
  }),
};

export const FAULT_KINDS = Object.keys(DRAW) as readonly (keyof typeof DRAW)[];
const isRegional = (kind: FaultKind): boolean => kind === "regionalStart" || kind === "regionalPartition";
/** These start the replicas themselves, so they can only come first. */
export const OPENING_KINDS: readonly FaultKind[] = ["twinOfSole", "regionalStart"];
/** Kinds with many variants are drawn more often. */
const WEIGHTED_KINDS: typeof FAULT_KINDS = [...FAULT_KINDS, "kill", "kill", "partition", "partition", "oneWay", "twin"];
/** The faults that precede the loss of a young cluster. It does not serve without its bucket. */
const YOUNG_KINDS: typeof FAULT_KINDS = ["kill", "close", "pause", "partition", "oneWay"];
/** What may begin during a fault. The two never set the same proxy. */
const OVERLAPS: Partial<Record<FaultKind, typeof FAULT_KINDS>> = {
  kill: ["kill", "kill", "kill", "pause", "partition"],
  close: ["kill", "bucketOutage"],
  pause: ["kill", "partition", "bucketOutage"],
  partition: ["kill", "kill", "pause", "bucketOutage"],
  oneWay: ["kill", "bucketOutage"],
  bucketOutage: ["kill", "kill", "partition", "pause"],
};

export function faultsOf(steps: readonly Step[]): readonly Fault[] {
  return steps.flatMap(({ fault, overlap }) => (overlap === undefined ? [fault] : [fault, overlap.fault]));
}

export function faultKindsOf({ store, age }: RoundKind): readonly FaultKind[] {
  if (age === "young") return [...YOUNG_KINDS, "failedStart", "pauseAll"];
  if (age === "lone") return [...YOUNG_KINDS, "inTurn"];
  return store === "s3" ? FAULT_KINDS : [...FAULT_KINDS.filter((kind) => !isRegional(kind)), "promotion"];
}

/**
 * Returns one to three faults. With PostgreSQL it adds a promotion, and a kill that shows whether the pair can fail over again.
 */
export function drawSchedule(seed: number, { store, age }: RoundKind = { store: "s3", age: "old" }): readonly Step[] {
  if (age === "young") return drawYoungSteps(seed);
  if (age === "lone") return drawLoneSteps(seed, store);
  if (store === "s3") return drawCommonSteps(seed);
  const random = new SimRandom(seed).split("promotion");
  const steps = drawCommonSteps(seed).filter(({ fault }) => !isRegional(fault.kind));
  const first = steps.some(({ fault }) => OPENING_KINDS.includes(fault.kind)) ? 1 : 0;
  const situation = (["healthy", "kill", "split", "afterWin"] as const)[seed % 4]!;
  return steps.toSpliced(
    first + random.below(steps.length + 1 - first),
    0,
    { fault: { kind: "promotion", target: random.pick(TARGETS), situation, lagMs: drawDelay(random, 3_000) } },
    { fault: { kind: "kill", target: random.pick(TARGETS), comeback: "emptyDisk", downMs: 1_000 } },
  );
}

/** Returns a fault that may change the leader, and then the loss of both replicas. */
function drawYoungSteps(seed: number): readonly Step[] {
  const random = new SimRandom(seed).split("young");
  const loss: Fault =
    seed % 3 === 0
      ? { kind: "pauseAll" }
      : { kind: "failedStart", crashes: 1 + random.below(3), afterMs: drawDelay(random, 1_000) };
  return [{ fault: DRAW[random.pick(YOUNG_KINDS)](random, random.pick(TARGETS)) }, { fault: loss }];
}

/** Returns a fault that may leave a replica alone for a while, and then the loss of one after the other. */
function drawLoneSteps(seed: number, store: StoreKind): readonly Step[] {
  const random = new SimRandom(seed).split("lone");
  const promotion = store === "s3" ? "never" : (["never", "making", "made", "withdrawing"] as const)[(seed >> 1) % 4]!;
  const loss: Fault = { kind: "inTurn", target: random.pick(TARGETS), survivor: seed % 3 === 0 ? "paused" : "killed", promotion };
  return [{ fault: DRAW[random.pick(YOUNG_KINDS)](random, random.pick(TARGETS)) }, { fault: loss }];
}

function drawCommonSteps(seed: number): readonly Step[] {
  const random = new SimRandom(seed).split("pair");
  const steps: Step[] = [];
  const count = random.pick([1, 2, 2, 3, 3]);
  while (faultsOf(steps).length < count) {
    const target = random.pick(TARGETS);
    const kind = random.pick(WEIGHTED_KINDS.filter((each) => steps.length === 0 || !OPENING_KINDS.includes(each)));
    const overlaps = OVERLAPS[kind];
    const fault = DRAW[kind](random, target);
    if (steps.length > 0 && random.chance(0.3)) {
      // The test of whether the last step has left a pair that can fail over.
      steps.push({ fault: { kind: "kill", target, comeback: "emptyDisk", downMs: 1_000 } });
    } else if (overlaps !== undefined && faultsOf(steps).length + 2 <= count && random.chance(0.7)) {
      // A process that is gone cannot be the target again.
      const second = random.pick(TARGETS.filter((each) => "ms" in fault || each !== target));
      const afterMs = random.below("ms" in fault ? fault.ms : kind === "close" ? 50 : 1_000);
      steps.push({ fault, overlap: { afterMs, fault: DRAW[random.pick(overlaps)](random, second) } });
    } else steps.push({ fault });
  }
  return steps;
}

export function describeStep({ fault, overlap }: Step): string {
  const describe = ({ kind, ...fields }: Fault): string =>
    [kind, ...Object.entries(fields).map((field) => field.join("="))].join(" ");
  return overlap === undefined
    ? describe(fault)
    : `${describe(fault)}, and after ${overlap.afterMs} ms ${describe(overlap.fault)}`;
}
