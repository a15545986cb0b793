import assert from "node:assert/strict";
import { truncateSync, utimesSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { BACKUP_OBJECT_BYTES_MAX } from "../limits.ts";
import type { ListedObject } from "./bucket.ts";
import { FileBucket } from "./file-bucket.ts";
import { uncreatableDirectory } from "../../../test/support/platform.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

test("concurrent writes create the directories that they share", async () => {
  const bucket = new FileBucket(`${pathToFileURL(temporaryDirectory()).href}/new`);
  const created = await Promise.all(["a/b/1", "a/b/2"].map((name) => bucket.create(name, Buffer.from(name))));
  assert.deepEqual(created, [true, true]);
  assert.deepEqual(await bucket.get("a/b/2"), Buffer.from("a/b/2"));
});

test("a listing has each file's modification time", async () => {
  const directory = temporaryDirectory();
  const bucket = new FileBucket(pathToFileURL(directory).href);
  await bucket.create("a", new Uint8Array(1));
  utimesSync(join(directory, "a"), 1_700_000_000, 1_600_000_000);
  const listed: ListedObject[] = [];
  await bucket.list("", (object) => listed.push(object));
  assert.deepEqual(listed, [{ name: "a", bytes: 1, storedAt: new Date(1_600_000_000_000) }]);
});

test("a file that is larger than any object is not read", async () => {
  const directory = temporaryDirectory();
  const bucket = new FileBucket(pathToFileURL(directory).href);
  await bucket.create("a", new Uint8Array(1));
  truncateSync(join(directory, "a"), BACKUP_OBJECT_BYTES_MAX + 1);
  await assert.rejects(bucket.get("a"), { code: "DISK_FAILED", message: /at most/ });
});

test("a write fails if its directory cannot be created, as on a missing drive", { timeout: 60_000 }, async () => {
  const bucket = new FileBucket(pathToFileURL(uncreatableDirectory()).href);
  await assert.rejects(bucket.create("a/b", new Uint8Array(1)), { code: "DISK_FAILED" });
});
