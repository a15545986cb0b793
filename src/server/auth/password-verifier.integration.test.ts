import assert from "node:assert/strict";
import { test } from "node:test";
import type { Requester } from "../../client/auth/fair-queue.ts";
import { PasswordPool } from "../../client/auth/passwords.ts";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { PasswordVerifier } from "./password-verifier.ts";

class CountingThreads extends PasswordPool {
  checks = 0;

  override verify(password: string, hash: string, asker?: Requester): Promise<boolean> {
    this.checks++;
    return super.verify(password, hash, asker);
  }
}

/** @guarantee hostile-input */
test("guesses from new connections delay a valid login from their address by only a few hashes", async (t) => {
  const threads = new CountingThreads();
  t.after(() => threads.close());
  const hash = await threads.hash("right", 4);
  const checks = new PasswordVerifier(threads, createNodeClock(), 4);
  const logIn = async (user: string, password: string): Promise<readonly [isConsistent: boolean, elapsedMs: number]> => {
    const startedAt = performance.now();
    const guess = { user, password, hash: user === "ann" ? hash : undefined, address: "10.0.0.1" };
    return [await checks.verify(guess, new AbortController().signal), performance.now() - startedAt];
  };
  const guesses = Array.from({ length: 200 }, (_, at) => logIn(`user${at}`, "right"));
  const wrong = logIn("ann", "wrong");
  assert.equal((await logIn("ann", "right"))[0], true);
  assert.ok(threads.checks <= 10, `${threads.checks} passwords were hashed`);
  assert.ok((await Promise.all([...guesses, wrong])).every(([isConsistent]) => !isConsistent));
  for (const failure of [guesses.at(-1)!, wrong]) assert.ok((await failure)[1] > 900, "known and unknown users both fail late");
});
