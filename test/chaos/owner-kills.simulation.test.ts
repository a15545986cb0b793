/** Kills the process that runs the node of a shared data directory, again and again. */
import { test } from "node:test";
import { temporaryDirectory } from "../../src/cli/test/processes.ts";
import { killOwners } from "../support/sharing.ts";

test("the survivors of 100 kills of the owner lose no call, watch event or lock", { timeout: 900_000 }, (t) =>
  killOwners(t, temporaryDirectory(t), 100),
);
