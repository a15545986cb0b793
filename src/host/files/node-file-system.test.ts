import assert from "node:assert/strict";
import { test } from "node:test";
import { FileError } from "./file-system.ts";
import { createNodeFileSystem } from "./node-file-system.ts";
import { repoUrl } from "../../../test/support/paths.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { uncreatableDirectory, IS_WINDOWS } from "../../../test/support/platform.ts";

const root = temporaryDirectory();
const files = createNodeFileSystem();

test("a file can be written, synced and partially read, with a short read at its end", () => {
  const file = files.open(`${root}/a`, "create");
  file.write(Buffer.from("0123456789"), 0);
  file.write(Buffer.from("xyz"), 8);
  file.dataSync();
  const buffer = new Uint8Array(6);
  assert.equal(file.read(buffer, 2), 6);
  assert.equal(Buffer.from(buffer).toString(), "234567");
  assert.equal(file.read(buffer, 8), 3);
  assert.equal(file.read(buffer, 100), 0);
  assert.equal(file.size(), 11);
  file.close();
  file.close();
});

test("a directory is created with its parents, and its files can be listed, renamed and removed", () => {
  const directory = `${root}/x/y/z`;
  files.makeDirectory(directory);
  files.makeDirectory(directory);
  for (const name of ["b", "a", "c"]) files.open(`${directory}/${name}`, "create").close();
  files.rename(`${directory}/a`, `${directory}/c`);
  files.remove(`${directory}/nothing`);
  files.syncDirectory(directory);
  assert.deepEqual(files.list(directory), ["b", "c"]);
  assert.equal(files.exists(`${directory}/a`), false);
  assert.equal(files.exists(`${directory}/b`), true);
});

test("every failure is a FileError with the system error code", () => {
  const failures: [errno: string, run: () => void][] = [
    ["ENOENT", () => files.open(`${root}/none`, "read")],
    ["ENOENT", () => files.open(`${root}/none`, "write")],
    ["EEXIST", () => files.open(`${root}/a`, "create")],
    ["ENOENT", () => files.list(`${root}/none`)],
    ["ENOENT", () => files.rename(`${root}/none`, `${root}/other`)],
    [IS_WINDOWS ? "ENOENT" : "ENOTDIR", () => files.makeDirectory(`${root}/a/b`)],
    ["EEXIST", () => files.makeDirectory(`${root}/a`)],
    ["EBADF", () => files.open(`${root}/a`, "read").write(new Uint8Array(1), 0)],
  ];
  // Windows cannot sync a directory, so the call does nothing there.
  if (!IS_WINDOWS) failures.push(["ENOENT", () => files.syncDirectory(`${root}/none`)]);
  for (const [errno, run] of failures) assert.throws(run, (error) => error instanceof FileError && error.errno === errno, errno);
});

test("creating a directory fails if no ancestor can be created, as on a missing drive", () => {
  assert.throws(() => files.makeDirectory(uncreatableDirectory()), FileError);
});

test("all calls also work without syncing", () => {
  const noSync = createNodeFileSystem({ sync: false });
  const file = noSync.open(`${root}/relaxed`, "create");
  file.write(new Uint8Array(3), 0);
  file.dataSync();
  noSync.syncDirectory(`${root}/none`);
  assert.equal(file.size(), 3);
  file.close();
});

test("a FileError from another copy of the package is recognized", async () => {
  const copy = (await import(`${repoUrl("src/host/files/file-system.ts").href}?copy`)) as {
    readonly FileError: typeof FileError;
  };
  const error = new copy.FileError({ operation: "write", path: "/a", errno: "ENOSPC" });
  assert.ok(!(error instanceof FileError));
  assert.ok(FileError.is(error));
  assert.ok(!FileError.is(new Error("ENOSPC")));
});
