import assert from "node:assert/strict";
import { test } from "node:test";
import type { FromNode, ToNode } from "../../protocol/messages.ts";
import { postOrFail } from "./post-messages.ts";

const messages: readonly ToNode[] = [1, 2, 3].map((call) => ({ kind: "inspect", call, timeoutMs: 1 }));
const callOf = (message: ToNode | FromNode | undefined): number => (message as { readonly call: number }).call;

test("a message that cannot be cloned for the node fails only its own call", () => {
  const posted: number[] = [];
  const failed: FromNode[] = [];
  const post = (sent: readonly ToNode[]): void => {
    if (sent.some((message) => callOf(message) === 2)) throw new DOMException("out of memory", "DataCloneError");
    posted.push(...sent.map(callOf));
  };
  postOrFail({ post }, messages, (failure) => failed.push(failure));
  assert.deepEqual(posted, [1, 3]);
  assert.deepEqual(failed.map(callOf), [2]);
  assert.ok(failed[0]?.kind === "failed" && failed[0].error.code === "INTERNAL" && !failed[0].error.mayHaveApplied);
});

test("an error thrown by the node reaches the caller", () => {
  const post = (): void => {
    throw new Error("a bug");
  };
  assert.throws(() => postOrFail({ post }, messages, () => {}), /a bug/);
});
