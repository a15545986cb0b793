/** Tests log messages about leadership. */
import assert from "node:assert/strict";
import { test } from "node:test";
import type { NodeStatus } from "../../node/context/boundary.ts";
import type { EngineContext } from "../calls/call-context.ts";
import type { LogRecord } from "../settings.ts";
import { EngineStatus } from "./state-and-members.ts";

const members = { members: [], leader: undefined, index: 1, featureLevel: 1 };

const statusOf = (kind: string, term: number, leader?: string): NodeStatus =>
  ({ state: { kind }, term, leader, ready: kind === "ready", members }) as unknown as NodeStatus;

/**
 * Returns the log lines of a member that has a leader in term 1, then sees `statuses`, then runs
 * its timers.
 */
function logOf(statuses: readonly NodeStatus[]): readonly string[] {
  const lines: string[] = [];
  const timers = new Set<() => void>();
  const setTimer = (_ms: number, run: () => void): unknown => {
    timers.add(run);
    return { cancel: () => timers.delete(run) };
  };
  const log = ({ level, message }: LogRecord): void => void lines.push(`${level} ${message}`);
  const context = { clock: { now: () => 0, setTimer }, settings: { log } } as unknown as EngineContext;
  const led = statusOf("ready", 1, "a");
  const engineStatus = new EngineStatus(context, led);
  for (const status of [led, ...statuses]) engineStatus.onStatus(status, false);
  for (const run of timers) run();
  return lines;
}

const warningsOf = (statuses: readonly NodeStatus[]): readonly string[] =>
  logOf(statuses).filter((line) => line.startsWith("warn"));

test("a leadership transfer warns only if its election fails, but a lost leader warns immediately", () => {
  const electing = statusOf("noQuorum", 2);
  assert.deepEqual(warningsOf([electing, electing, statusOf("ready", 2, "b")]), []);
  assert.deepEqual(warningsOf([electing, electing]), ["warn no other leader was elected"]);
  assert.deepEqual(warningsOf([statusOf("noQuorum", 1), statusOf("noQuorum", 1)]), ["warn state noQuorum"]);
});

test("a closing member does not log that there is no leader", () => {
  assert.deepEqual(logOf([statusOf("closed", 0)]), ["info state closed"]);
});
