/** Tests that replacing one member's files with another's survives the process dying at any point. */
import assert from "node:assert/strict";
import { existsSync, mkdirSync, readFileSync, readdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import { createNodeFileSystem } from "../host/files/node-file-system.ts";
import { loadIdentity, saveIdentity } from "./identity-file.ts";
import { replaceMember, archiveMember } from "./member-replacement.ts";
import { fileSystemKilledAfter, KILLED } from "./test/crashing-file-system.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const root = temporaryDirectory();
const realFileSystem = createNodeFileSystem({ sync: false });

/** Writes a member with one or more segments and a store. Each file contains the member's name. */
function writeMember(directory: string, name: string, segments: readonly number[]): void {
  mkdirSync(directory, { recursive: true });
  saveIdentity(realFileSystem, directory, Buffer.from(name));
  for (const segment of segments) writeFileSync(join(directory, `${String(segment).padStart(12, "0")}.log`), name);
  const store = join(directory, `store-${"0".repeat(15)}${name.length}`);
  mkdirSync(store);
  writeFileSync(join(store, "1"), name);
}

/** Returns all member files in the directory, as text. */
function readMemberFiles(directory: string): readonly string[] {
  const contents = [Buffer.from(loadIdentity(realFileSystem, directory) ?? []).toString()];
  for (const name of readdirSync(directory)) {
    if (name.endsWith(".log")) contents.push(`log of ${readFileSync(join(directory, name), "utf8")}`);
    if (name.startsWith("store-")) contents.push(`store of ${readFileSync(join(directory, name, "1"), "utf8")}`);
  }
  return contents;
}

/** @guarantee disaster-recovery */
test("both the new and the old member end up complete, wherever the first attempt is interrupted", () => {
  let interrupted = 0;
  for (let changes = 0; ; changes++) {
    const directory = join(root, String(changes));
    writeMember(directory, "old one", [3, 4, 5]);
    writeMember(join(directory, "next"), "new", [1]);
    const replacement = { directory, next: join(directory, "next"), archive: join(directory, "kept") };
    let isComplete = true;
    try {
      replaceMember(fileSystemKilledAfter(changes), replacement);
    } catch (error) {
      assert.equal((error as Error).message, KILLED);
      isComplete = false;
      interrupted++;
      const [identity, ...files] = readMemberFiles(directory);
      if (identity === "old one")
        assert.deepEqual(files, ["log of old one", "log of old one", "log of old one", "store of old one"]);
      // Opening compares the identity with the log, so it would accept these files only if both
      // were new.
      else assert.ok(!files.includes("log of new") || !files.some((file) => file.endsWith("old one")), files.join());
      replaceMember(realFileSystem, replacement);
    }
    assert.deepEqual(readMemberFiles(directory), ["new", "log of new", "store of new"], `after ${changes} changes`);
    assert.deepEqual(readMemberFiles(replacement.archive), [
      "old one",
      "log of old one",
      "log of old one",
      "log of old one",
      "store of old one",
    ]);
    assert.ok(!existsSync(replacement.next));
    if (isComplete) break;
  }
  assert.ok(interrupted > 10, `only ${interrupted} interruption points`);
});

/** @guarantee wiped-voters */
test("a member that is set aside stays complete, wherever the first attempt is interrupted", () => {
  for (let changes = 0, isComplete = false; !isComplete; changes++) {
    const directory = join(root, `aside-${changes}`);
    writeMember(directory, "old one", [3, 4]);
    const options = { directory, archive: join(directory, "kept"), identity: Buffer.from("new") };
    try {
      archiveMember(fileSystemKilledAfter(changes), options);
      isComplete = true;
    } catch (error) {
      assert.equal((error as Error).message, KILLED);
      assert.equal(readMemberFiles(directory)[0], "old one", "the old identity must remain, so that the next open retries");
      archiveMember(realFileSystem, options);
    }
    assert.deepEqual(readMemberFiles(directory), ["new"], `after ${changes} changes`);
    assert.deepEqual(readMemberFiles(options.archive), ["old one", "log of old one", "log of old one", "store of old one"]);
  }
});
