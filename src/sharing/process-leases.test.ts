import assert from "node:assert/strict";
import { readdirSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { checkEngineOptions, openMember } from "../open/open-engine.ts";
import { until } from "../host/test/until.ts";
import { LeaseReaper } from "./process-leases.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const skip = process.platform === "win32" && "symbolic links need a privilege on Windows";

test("a process's record is kept while it cannot be read, and dropped if it is empty", { skip }, async (context) => {
  const member = await openMember(checkEngineOptions({ dataDir: "memory:", thread: "inline" }));
  context.after(() => member.stop({}));
  const directory = temporaryDirectory();
  const [unreadable, empty] = [`leases-${"a".repeat(32)}`, `leases-${"b".repeat(32)}`];
  // Not even root can read a link to itself.
  symlinkSync(unreadable, path.join(directory, unreadable));
  writeFileSync(path.join(directory, empty), "");
  const reaper = new LeaseReaper(directory, member.node!);
  context.after(() => reaper.close());
  await until(() => !readdirSync(directory).includes(empty));
  assert.deepEqual(readdirSync(directory), [unreadable]);
});
