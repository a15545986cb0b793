import { test } from "node:test";
import { FOLLOWER_SCENARIOS } from "./test/follower-scenarios.ts";

for (const [name, run] of Object.entries(FOLLOWER_SCENARIOS)) test(name, () => run());
