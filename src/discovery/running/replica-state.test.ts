import assert from "node:assert/strict";
import { test } from "node:test";
import { INITIAL_REPLICA_STATE, stepReplica, type ReplicaEvent } from "./replica-state.ts";

const CASES: readonly (readonly [name: string, events: readonly ReplicaEvent[], actionsAndStanding: string])[] = [
  ["a replica that closes leaves its cluster", ["ready", "leave", "stopped"], "start leave member"],
  ["a fenced replica closes", ["ready", "ended", "stopped"], "start close ended"],
  ["a replica that is fenced first never starts", ["ended", "ready", "stopped"], "close ended"],
  ["a replica closes only once", ["ready", "dismissed", "ended", "ended", "dismissed"], "start close ended"],
  ["a fence during close() still counts", ["ready", "leave", "ended", "stopped"], "start leave ended"],
  ["a replica that leaves expects its removal", ["ready", "leave", "dismissed"], "start leave member"],
  ["the loser of a claim neither leaves nor seals", ["ready", "lost", "leave", "stopped"], "start lost"],
  ["a stopped replica ignores a fence", ["ready", "stopped", "ended"], "start member"],
];

for (const [name, events, expected] of CASES)
  test(name, () => {
    let state = INITIAL_REPLICA_STATE;
    const actions = events.map((event) => {
      const [next, action] = stepReplica(state, event);
      state = next;
      return action;
    });
    assert.equal([...actions.filter((action) => action !== "none"), state.standing].join(" "), expected);
  });
