/** Shortened programs that have found bugs. Each function gets the names of two queues. */
import type { JobsOptions } from "bullmq";
import { onQueue, step, type Step } from "./program.ts";
import { LONG_TTL_MS } from "./side.ts";

const add = (queue: string, options: JobsOptions): Step => onQueue(queue, "add", "job", {}, options);

const start = (queue: string): Step => step({ queue }, "getNextJob", [], (side) => side.fetch(queue, false));

const complete = (queue: string, id: string): Step =>
  step({ queue, id }, "moveToCompleted", [], (side) =>
    side.finish({ queue, id }, (job, token) => job.moveToCompleted(0, token, false)),
  );

const fail = (queue: string, id: string): Step =>
  step({ queue, id }, "moveToFailed", [], (side) =>
    side.finish({ queue, id }, (job, token) => job.moveToFailed(Object.assign(new Error("failure"), { stack: "" }), token)),
  );

const waitForChildren = (queue: string, id: string): Step =>
  step({ queue, id }, "moveToWaitingChildren", [], async (side) =>
    (await side.job({ queue, id })).moveToWaitingChildren(side.token({ queue, id })),
  );

const childOf = (queue: string, id: string): JobsOptions => ({ parent: { id, queue: `bull:${queue}` } });

/** Adds a parent to the first queue, which waits for a child in the second. */
const addFamily = (a: string, b: string, id: string): Step[] => [
  add(a, { jobId: id }),
  start(a),
  add(b, childOf(a, id)),
  waitForChildren(a, id),
];

export const REGRESSIONS: Readonly<Record<string, (a: string, b: string) => Step[]>> = {
  "a job that is retried at once goes behind one that has become due": (a) => [
    add(a, { attempts: 2 }),
    start(a),
    add(a, { delay: 5 }),
    fail(a, "1"),
  ],
  "a job that keepLastIfActive has kept uses up another number": (a) => {
    const deduplication = { id: "d1", keepLastIfActive: true };
    return [add(a, { deduplication }), start(a), add(a, { deduplication }), complete(a, "1"), add(a, {})];
  },
  "removing a job also removes the one that keepLastIfActive has kept": (a) => {
    const options = { attempts: 2, backoff: 5_000, deduplication: { id: "d1", keepLastIfActive: true } };
    const keepOne = (id: string): Step[] => [add(a, options), start(a), add(a, options), fail(a, id)];
    return [...keepOne("1"), onQueue(a, "remove", "1"), ...keepOne("3"), onQueue(a, "drain", true), add(a, options)];
  },
  "a child that is added again gets the new failure option": (a) => [
    add(a, {}),
    add(a, { ...childOf(a, "1"), jobId: "x", failParentOnFailure: true }),
    add(a, { ...childOf(a, "1"), jobId: "x", ignoreDependencyOnFailure: true }),
  ],
  "a deduplicated job is visible while it waits for its children": (a, b) => [
    add(a, { deduplication: { id: "d1" } }),
    start(a),
    add(b, childOf(a, "1")),
    waitForChildren(a, "1"),
  ],
  "a deduplication key that has neither a TTL nor a job is replaced": (a) => [
    add(a, { deduplication: { id: "d1", ttl: LONG_TTL_MS }, removeOnComplete: true }),
    start(a),
    complete(a, "1"),
    add(a, { deduplication: { id: "d1", ttl: LONG_TTL_MS, extend: true, keepLastIfActive: true } }),
    add(a, { deduplication: { id: "d1" } }),
  ],
  "drain() releases the parent of the newest child first": (a, b) => [
    ...addFamily(a, b, "x"),
    ...addFamily(a, b, "y"),
    onQueue(b, "drain"),
  ],
};
