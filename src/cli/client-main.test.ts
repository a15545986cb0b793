import assert from "node:assert/strict";
import { test } from "node:test";
import { findKeyCommand } from "./client-main.ts";

test("a command on keys is recognized after client options, and never in an option's value or another command's arguments", () => {
  const nameIn = (line: string): string | undefined => findKeyCommand(line.split(" "))?.name();
  for (const line of ["get a", "--endpoints put get a", "--timeout=1s --insecure-skip-tls-verify get put"])
    assert.equal(nameIn(line), "get", line);
  for (const line of ["", "lease get", "--user get status", "--endpoints", "--help get", "help get", "--name get"])
    assert.equal(nameIn(line), undefined, line);
});
