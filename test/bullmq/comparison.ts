/** Runs a program on Redis and on another backend, and compares them after each step. */
import { isDeepStrictEqual } from "node:util";
import type { Step } from "./program.ts";
import { Side, type Backend, type QueueObservation } from "./side.ts";
import { isAvoided, isFinal, isLastComparable, normalize, type StepResult } from "./tolerated-differences.ts";

export interface Comparison {
  readonly redis: Backend;
  readonly ours: Backend;
  /** Advances Date.now(), which stands still otherwise. */
  advance(ms: number): void;
}

/** Chooses each step, and how much time passes before it. It ends with undefined. */
export interface StepSource {
  nextPauseMs(): number;
  nextStep(observed: readonly QueueObservation[]): Step | undefined;
}

const STEPS_MAX = 80;
let programs = 0;

/** Returns the program up to the first step after which the backends differ, with the differences, or undefined. */
export async function findDifference(
  comparison: Comparison,
  createProgram: (queues: readonly [string, string]) => StepSource,
): Promise<string | undefined> {
  const queues = [`a${++programs}`, `b${programs}`] as const;
  await using redis = new Side(queues, comparison.redis);
  await using ours = new Side(queues, comparison.ours);
  const program = createProgram(queues);
  const trace: string[] = [];
  const earlier: Step[] = [];
  let before = await redis.observe();
  // Each program starts on a whole minute, so that its schedulers do not depend on earlier programs.
  comparison.advance(60_000 - (Date.now() % 60_000));
  while (trace.length < STEPS_MAX) {
    comparison.advance(program.nextPauseMs());
    const step = program.nextStep(Object.values(before));
    if (step === undefined) break;
    const situation = { step, before, earlier };
    if (isAvoided(situation)) continue;
    const [expected, actual] = await Promise.all([perform(step, redis), perform(step, ours)]);
    trace.push(`${Date.now()} ${step.queue}${step.id ? `/${step.id}` : ""}.${step.method} ${JSON.stringify(step.args)}`);
    if (isFinal(situation, expected)) break;
    const differences = diff(normalize(expected, situation), normalize(actual, situation), "");
    if (differences.length > 0) return [...trace, "differences:", ...differences].join("\n");
    if (isLastComparable(expected)) break;
    earlier.push(step);
    before = expected.queues;
  }
  return undefined;
}

async function perform(step: Step, side: Side): Promise<StepResult> {
  const outcome = await step.run(side).then(
    (result) => ({ result }),
    (error: Error & { code?: unknown }) => ({ error: { name: error.name, message: error.message, code: error.code } }),
  );
  return { outcome, queues: await side.observe() };
}

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === "object" && value !== null;

/** Returns a line for each path at which the values differ. */
function diff(expected: unknown, actual: unknown, path: string): string[] {
  if (isDeepStrictEqual(expected, actual)) return [];
  const describe = (a: unknown, b: unknown): string[] => [`${path}: ${JSON.stringify(a)} on Redis, but ${JSON.stringify(b)}`];
  if (!isObject(expected) || !isObject(actual) || Array.isArray(expected) !== Array.isArray(actual))
    return describe(expected, actual);
  if (Array.isArray(expected) && Array.isArray(actual)) {
    const [a, b] = [expected, actual].map((list) => list.map((each: unknown) => (isObject(each) && each["id"]) || each));
    if (!isDeepStrictEqual(a, b) && !path.endsWith("schedulers")) return describe(a, b);
    if (expected.length !== actual.length) return describe(expected, actual);
  }
  return Object.keys({ ...expected, ...actual }).flatMap((key) => diff(expected[key], actual[key], `${path}/${key}`));
}
