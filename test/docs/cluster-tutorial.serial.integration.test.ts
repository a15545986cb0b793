import { test } from "node:test";
import { followClusterTutorial } from "./cluster-tutorial.ts";
import { createApplication } from "./documents.ts";

test("the tutorial's members elect a leader, survive its death and replace it", { timeout: 120_000 }, (context) =>
  followClusterTutorial(context, createApplication()),
);
