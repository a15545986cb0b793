import assert from "node:assert/strict";
import { test } from "node:test";
import { formatHandshakeRejection, parseHandshakeRejection } from "./handshake-rejection.ts";

test("a rejection starts with the prefix that 1.0.0-rc.5 sends and expects, whatever its detail says", () => {
  const detail = "retry: cluster: x";
  for (const code of ["cluster", "incarnation", "unknown", "level", "twin", "retry"] as const) {
    assert.equal(formatHandshakeRejection(code, detail), `${code}: ${detail}`);
    assert.deepEqual(parseHandshakeRejection(`${code}: ${detail}`), { code, detail });
  }
  assert.equal(parseHandshakeRejection("found member 01 (a) at the address of member 02").code, "otherMember");
  assert.equal(parseHandshakeRejection("a process with the same member ID dialed a").code, "sameId");
  assert.deepEqual(parseHandshakeRejection("busy, twin: no"), { code: undefined, detail: "busy, twin: no" });
});
