import assert from "node:assert/strict";
import { test } from "node:test";
import { readResponse } from "./api.ts";

test("a proxy's errors are not mistaken for the server's or for an expired login", () => {
  for (const [status, type, text, expected] of [
    [413, "text/html", "<h1>", { message: /proxy.*413.*size limit/, mayHaveApplied: false }],
    [429, "text/html", "<h1>", { message: /proxy.*429/ }],
    [502, "application/json", '{"error":"Bad Gateway"}', { message: /proxy.*502: Bad Gateway/, code: "UNREACHABLE" }],
    [503, "text/plain", "no upstream\n", { message: /proxy.*503: no upstream$/, code: "UNREACHABLE" }],
    [504, "application/json", "<h1>", { message: /proxy.*504/, mayHaveApplied: true }],
    [200, "text/html", "<form>", { message: /login/ }],
    [503, "application/json", '{"error":"x","code":"UNAVAILABLE","mayHaveApplied":false}', { message: "x", code: "UNAVAILABLE" }],
  ] as const)
    assert.throws(
      () => readResponse({ ok: status === 200, status, headers: new Headers({ "content-type": type }) }, text),
      expected,
    );
});
