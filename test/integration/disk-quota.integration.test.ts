import assert from "node:assert/strict";
import { rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test, type TestContext } from "node:test";
import { Engine } from "../../src/index.ts";
import { translateError } from "../../src/storage/backends/node-sqlite-errors.ts";
import { openSqliteRecordStore } from "../../src/storage/backends/node-sqlite-store.ts";
import { installDiskFaults } from "../support/faulty/disk-faults.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const root = join(temporaryDirectory(), "members");
installDiskFaults(root);

function reachQuota(context: TestContext): void {
  writeFileSync(`${root}.fault`, "quota 0");
  context.after(() => rmSync(`${root}.fault`));
}

test("at the quota of a file system, writes get NO_SPACE, and reads go on", async (context) => {
  await using engine = await Engine.open({ dataDir: join(root, "member"), thread: "inline", log: () => {} });
  await engine.put("kept", "yes");
  reachQuota(context);
  const fill = async () => {
    for (let count = 0; count < 1_000; count++) await engine.put(`k${count}`, new Uint8Array(200_000));
  };
  await assert.rejects(fill(), { code: "NO_SPACE" });
  assert.equal((await engine.get("kept"))?.text(), "yes");
});

test("a write that SQLite fails counts as a full disk at the quota, and only there", async (context) => {
  const path = join(root, "store");
  const store = await openSqliteRecordStore(path);
  context.after(() => store.close());
  const error = Object.assign(new Error("disk I/O error"), { errcode: 778 });
  assert.equal(translateError(error, join(path, "records.sqlite")), error);
  reachQuota(context);
  await assert.rejects(store.write({ puts: [[Uint8Array.of(1), Uint8Array.of(1)]], deletes: [] }), { code: "ENOSPC" });
});
