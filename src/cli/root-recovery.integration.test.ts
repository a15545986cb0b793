/** Tests which files a server accepts as proof of access to its disk. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { chmodSync, chownSync, linkSync, readdirSync, renameSync, rmSync, symlinkSync, utimesSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { writeRecoveryRequest, consumeRecoveryRequest } from "./root-recovery.ts";
import { temporaryDirectory } from "../../test/support/temporary-directory.ts";

const hash = `$2a$04$${"a".repeat(53)}`;

/** @guarantee authorization */
test("an auth recover request is honored once, and only if the file is fresh and private to the server's user", async () => {
  const directory = temporaryDirectory();
  const file = path.join(directory, "auth-recovery.request");
  const elsewhere = (): string => path.join(temporaryDirectory(), "file");
  writeFileSync(path.join(directory, "identity"), "");
  await writeRecoveryRequest(directory, { hash, id: "1" });
  assert.deepEqual(await consumeRecoveryRequest(directory), { hash, id: "1" });
  assert.equal(await consumeRecoveryRequest(directory), undefined);
  const moveAndLink = (target = elsewhere()): void => {
    renameSync(file, target);
    symlinkSync(target, file);
  };
  const replaceWithFifo = (): void => {
    rmSync(file);
    execFileSync("mkfifo", ["-m", "600", file]);
  };
  const flaws: [() => void, RegExp][] = [
    [() => chmodSync(file, 0o620), /accessible to group or others/],
    [() => utimesSync(file, 0, Date.now() / 1_000 - 3_700), /more than an hour old/],
    [() => writeFileSync(file, '{"hash":"plain"}'), /no password hash/],
    [() => writeFileSync(file, " ".repeat(2_000)), /not a small regular file/],
    [() => linkSync(file, elsewhere()), /not a small regular file/],
    [replaceWithFifo, /not a small regular file/],
    [moveAndLink, /ELOOP/],
  ];
  // Only the OS root user can change a file's owner.
  if (process.geteuid?.() === 0) flaws.push([() => chownSync(file, 1, 1), /owned by uid 1/]);
  for (const [tamper, reason] of flaws) {
    await writeRecoveryRequest(directory, { hash });
    tamper();
    await assert.rejects(consumeRecoveryRequest(directory), reason);
    assert.deepEqual(readdirSync(directory), ["identity"]);
  }
});
