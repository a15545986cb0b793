import assert from "node:assert/strict";
import { test } from "node:test";
import { INITIAL_REPLICA_STATE, stepReplica, type ReplicaEvent } from "./replica-state.ts";

const CASES: readonly (readonly [name: string, events: readonly ReplicaEvent[], actions: string])[] = [
  ["a replica that closes leaves its cluster", ["ready", "leave", "stopped", "closed"], "start leave release"],
  ["a fenced replica keeps its stores for its copy", ["ready", "ended", "stopped", "closed"], "start close offerCopy"],
  ["a replica that was never ready offers no copy", ["ended", "ready", "stopped", "closed"], "close release"],
  ["a replica closes only once", ["ready", "dismissed", "ended", "ended", "dismissed"], "start close"],
  ["a fence during close() still gets the copy", ["ready", "leave", "ended", "stopped", "closed"], "start leave offerCopy"],
  ["a replica that leaves expects its removal", ["ready", "leave", "dismissed"], "start leave"],
  ["the loser of a claim neither leaves nor seals", ["ready", "lost", "leave", "stopped", "closed"], "start release"],
  ["a stopped replica ignores a fence", ["ready", "stopped", "ended", "closed"], "start release"],
];

for (const [name, events, expected] of CASES)
  test(name, () => {
    let state = INITIAL_REPLICA_STATE;
    const actions = events.map((event) => {
      const [next, action] = stepReplica(state, event);
      state = next;
      return action;
    });
    assert.equal(actions.filter((action) => action !== "none").join(" "), expected);
  });
