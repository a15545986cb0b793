/** Tests log messages about leadership, and readiness while it changes. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeStatus } from "../../protocol/messages.ts";
import type { ClientContext } from "../calls/client-context.ts";
import type { LogRecord } from "../settings.ts";
import { StatusTracker } from "./status-tracker.ts";

const members = { members: [], leader: undefined, index: 1, featureLevel: 1 };

const createStatus = (kind: string, term: number, leader?: string): NodeStatus =>
  ({ state: { kind }, term, leader, ready: kind === "ready", members }) as unknown as NodeStatus;

/**
 * Returns the log lines of a member that has a leader in term 1, then sees `statuses`, then runs
 * its timers.
 */
function captureLog(statuses: readonly NodeStatus[], isLeaving = false): readonly string[] {
  const lines: string[] = [];
  const timers = new Set<() => void>();
  const setTimer = (_ms: number, run: () => void): unknown => {
    timers.add(run);
    return { cancel: () => timers.delete(run) };
  };
  const log = ({ level, message }: LogRecord): void => void lines.push(`${level} ${message}`);
  const context = { clock: { now: () => 0, setTimer }, settings: { log } } as unknown as ClientContext;
  const withLeader = createStatus("ready", 1, "a");
  const engineStatus = new StatusTracker(context, withLeader);
  engineStatus.isLeaving = isLeaving;
  for (const status of [withLeader, ...statuses]) engineStatus.onStatus(status, false);
  for (const run of timers) run();
  return lines;
}

const captureWarnings = (statuses: readonly NodeStatus[]): readonly string[] =>
  captureLog(statuses).filter((line) => line.startsWith("warn"));

test("a leadership transfer warns only if its election fails, but a lost leader warns immediately", () => {
  const electing = createStatus("noQuorum", 2);
  assert.deepEqual(captureWarnings([electing, electing, createStatus("ready", 2, "b")]), []);
  assert.deepEqual(captureWarnings([electing, electing]), ["warn no new leader was elected"]);
  assert.deepEqual(captureWarnings([createStatus("noQuorum", 1), createStatus("noQuorum", 1)]), ["warn state noQuorum"]);
});

test("a closing member does not log that there is no leader", () => {
  assert.deepEqual(captureLog([createStatus("closed", 0)]), ["info state closed"]);
});

test("a member that is leaving does not warn that it has lost its leader", () => {
  assert.deepEqual(captureLog([createStatus("noQuorum", 1)], true), ["info state noQuorum", "info no leader"]);
});

test("a leadership transfer keeps a member ready, but does not make a stalled one ready", () => {
  const isChangingLeaderAfter = (before: NodeStatus): boolean => {
    const clock = { now: () => 0, setTimer: () => ({ cancel: () => {} }) };
    const tracker = new StatusTracker({ clock, settings: {} } as unknown as ClientContext, before);
    for (const status of [before, createStatus("noQuorum", 2)]) tracker.onStatus(status, false);
    return tracker.isChangingLeader;
  };
  assert.equal(isChangingLeaderAfter(createStatus("ready", 1, "a")), true);
  assert.equal(isChangingLeaderAfter({ ...createStatus("ready", 1, "a"), isStalled: true }), false);
});

test("a change of the host counts as brief for five seconds, or until the engine ends", () => {
  let now = 0;
  const clock = { now: () => now, setTimer: () => ({ cancel: () => {} }) };
  const ready = createStatus("ready", 1, "a");
  const locking = { ...createStatus("starting", 1), state: { kind: "starting", phase: "locking", progress: 0 } } as const;
  const tracker = new StatusTracker({ clock, settings: {} } as unknown as ClientContext, ready);
  for (const status of [locking, createStatus("noQuorum", 1)]) tracker.onStatus(status, false);
  now = 4_999;
  assert.equal(tracker.isChangingHost, true);
  now = 5_000;
  assert.equal(tracker.isChangingHost, false);
  for (const status of [ready, locking, createStatus("closed", 1)]) tracker.onStatus(status, false);
  assert.equal(tracker.isChangingHost, false);
});
