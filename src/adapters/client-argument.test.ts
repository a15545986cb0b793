import assert from "node:assert/strict";
import { test } from "node:test";
import { createExpressStore } from "../features/rate-limits/adapters/express-rate-limit.ts";
import { createFastifyStore } from "../features/rate-limits/adapters/fastify-rate-limit.ts";
import { createRunCoordinator } from "../features/tasks/adapters/node-cron.ts";

test("an adapter rejects a client that is missing", () => {
  for (const create of [createExpressStore, createFastifyStore, createRunCoordinator]) {
    assert.throws(() => create(undefined as never), { code: "INVALID_ARGUMENT", message: /got undefined/ });
  }
});
