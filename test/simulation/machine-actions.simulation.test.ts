/** Fences, timers, effects and callers without a copy under faults, and the mutants that the model must detect. */
import { test } from "node:test";
import { firstIfShort, seeds } from "../support/depth.ts";
import { SCENARIOS } from "./machine-action-scenarios.ts";
import { testMutants } from "./scenario-tests.ts";

for (const [faults, run] of firstIfShort(Object.entries(SCENARIOS)))
  for (const seed of seeds(1))
    /** @guarantee machine-fences */
    test(`fences, timers and effects agree with their model: ${faults}, seed ${seed}`, () => run(seed));

const CLIENT = "features/machines/client";

testMutants("test/simulation/machine-action-scenarios.ts", [
  [
    "a batch ignores its fences",
    "partitions",
    /follows a successor's command/,
    [`${CLIENT}/command-queue.ts`, "fences.size === 0 ? []", "true ? []"],
  ],
  [
    "a timer stays pending once it has fired",
    "crashes",
    /has fired, but was not pending/,
    [`${CLIENT}/machine-replica.ts`, "this.timers.apply(name);", "if (id! % 7 > 0) this.timers.apply(name);"],
  ],
  [
    "a timer is due too soon",
    "crashes",
    /has fired early/,
    [`${CLIENT}/command-context.ts`, "Math.ceil(delayMs)", "Math.ceil(delayMs) - 20"],
  ],
  [
    "a snapshot lacks the timers",
    "crashes",
    /never fired|replicas equal|have diverged/,
    [`${CLIENT}/snapshot-contents.ts`, "timers.load(line)", "void 0"],
  ],
  [
    "a command that throws keeps its effects",
    "crashes",
    /has no command/,
    [
      `${CLIENT}/machine-replica.ts`,
      "this.#wasBacklogged = staged.isBacklogged;",
      'this.effects.add("acted", [staged.nextToken(), 1, \'"x"\', `x${this.position.tokens}`]), this.position.tokens += 9;',
    ],
  ],
  [
    "an effect leaves the outbox without a job",
    "crashes",
    /the effects have all run/,
    [`${CLIENT}/effect-relay.ts`, "...batch.map(", "...batch.slice(0, 1).map("],
  ],
  [
    "tokens ignore their count",
    "crashes",
    /tokens|effects/,
    [`${CLIENT}/command-context.ts`, " + this.#host.position.tokens", ""],
  ],
  [
    "a watched query misses the last change",
    "crashes",
    /watched queries/,
    [`${CLIENT}/machine-queries.ts`, "${follower.last.commands} ", ""],
  ],
  [
    "a caller without a copy reads the local state",
    "partitions",
    /missed the command/,
    [`${CLIENT}/call-responder.ts`, "whenCurrent(options, false,", "whenCurrent(options, true,"],
  ],
  [
    "a manual upgrade needs no confirmation",
    "crashes",
    /manual upgrade|INCOMPATIBLE|is at version/,
    [`${CLIENT}/checkpointer.ts`, "return isAllowed &&", "return"],
  ],
]);
