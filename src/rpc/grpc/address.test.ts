import assert from "node:assert/strict";
import { test } from "node:test";
import { parseEndpoint } from "./address.ts";

test("an endpoint may be any http or https URL without credentials", () => {
  for (const [text, ...expected] of [
    ["db:2379", "db", 2379, false, "db:2379"],
    ["https://db.example.com", "db.example.com", 443, true, "db.example.com"],
    ["http://db/", "db", 80, false, "db"],
    ["HTTPS://db.:1/v3?a#b", "db.", 1, true, "db.:1"],
    ["http://[::1]", "::1", 80, false, "[::1]"],
    ["[fe80::1%eth0]:2379", "fe80::1%eth0", 2379, false, "[fe80::1%eth0]:2379"],
  ] as const) {
    const { host, port, isTls, authority } = parseEndpoint(text, false);
    assert.deepEqual([host, port, isTls, authority], expected);
  }
  for (const text of ["db", "http://", "http://db:0", "ftp://db:1", "http://ann@db", "http://ann:1/2@db", "db:1,db:2"])
    assert.throws(() => parseEndpoint(text, false), TypeError, text);
});
