import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { test } from "node:test";
import { checkProcess, ownProcessIdentity } from "./node-process-identity.ts";
import { NO_PROCFS } from "../../../test/support/platform.ts";

const own = ownProcessIdentity();

test("only a process of this boot and namespace can be known to have exited", () => {
  const { pid } = spawnSync(process.execPath, ["--version"]);
  assert.equal(checkProcess(own), "running");
  assert.equal(checkProcess({ ...own, pid }), "exited");
  assert.equal(checkProcess({ ...own, pid, scope: "another container" }), "unknown");
  assert.equal(checkProcess({ ...own, pid: -pid }), "unknown");
});

test("a reused PID does not keep its earlier process alive", { skip: NO_PROCFS }, () => {
  assert.equal(checkProcess({ ...own, startTime: "1" }), "exited");
  assert.equal(checkProcess({ ...own, startTime: "" }), "running");
});
