import assert from "node:assert/strict";
import { test } from "node:test";
import { stepMember, type LocalMemberEvent, type MemberPhase } from "./member-state.ts";

const CASES: readonly (readonly [name: string, events: readonly LocalMemberEvent[], actions: string, phase: MemberPhase])[] = [
  [
    "a lost node is replaced until one catches up",
    ["lost", "lost", "opened", "caughtUp"],
    "reopen reopen adopt resume",
    "running",
  ],
  ["a node that fails for good rejects the calls itself", ["failed", "lost"], "", "failed"],
  ["a member that cannot reopen fails its client", ["lost", "failed", "lost"], "reopen fail", "failed"],
  ["a node that opens during a stop is closed by it", ["lost", "stop", "opened", "caughtUp"], "reopen stop adopt", "stopping"],
  [
    "a node that opens after the stop is discarded",
    ["lost", "stop", "stopped", "opened"],
    "reopen stop release discard",
    "stopped",
  ],
  ["a member stops once, and never reopens then", ["stop", "lost", "stop", "stopped", "stop"], "stop release", "stopped"],
];

for (const [name, events, expected, last] of CASES) {
  test(name, () => {
    let phase: MemberPhase = "running";
    const actions: string[] = [];
    for (const event of events) {
      const [next, action] = stepMember(phase, event);
      phase = next;
      if (action !== "none") actions.push(action);
    }
    assert.deepEqual([actions.join(" "), phase], [expected, last]);
  });
}
