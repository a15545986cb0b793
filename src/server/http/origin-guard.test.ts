import assert from "node:assert/strict";
import { test } from "node:test";
import { checkRequestOrigin, isSameOrigin } from "./origin-guard.ts";

test("a proxy may change the port in Host, but a page on another port or host is rejected", () => {
  for (const [origin, host, site, isAccepted] of [
    ["https://ops.test:8443", "ops.test", "same-origin", true],
    ["https://ops.test", "ops.test:8080", "same-origin", true],
    ["http://[::1]:3000", "[::1]", "same-origin", true],
    ["https://ops.test", "OPS.test:443", undefined, true],
    ["http://ops.test", "ops.test:80", undefined, true],
    ["http://ops.test", "ops.test:443", undefined, false],
    ["http://ops.test:3000", "ops.test", undefined, false],
    ["https://ops.test:3000", "ops.test", "same-site", false],
    ["https://other.test", "ops.test", "same-origin", false],
    ["https://ops.test", "user@ops.test", "same-origin", false],
    ["https://ops.test", "ops.test:99999", "same-origin", false],
    ["null", "ops.test", "same-origin", false],
  ] as const) {
    const call = { host, isSecure: false, header: (name: string) => (name === "origin" ? origin : site) };
    const rejection = checkRequestOrigin(call, { allowedHosts: [], allowedOrigins: [], advertised: () => [] });
    assert.deepEqual([isSameOrigin(call), rejection === undefined], [isAccepted, isAccepted], `${origin} ${host} ${site}`);
  }
});
