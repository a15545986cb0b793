import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdtempSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { getPriority, tmpdir } from "node:os";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { passwordThreadFile } from "../../thread-files.ts";
import { checkPassword, hashPassword, PasswordThreads } from "./passwords.ts";

/** Go's golang.org/x/crypto/bcrypt, which etcd uses, has made these hashes. */
const HASHES_OF_GO: readonly (readonly [string, string])[] = [
  ["secret", "$2a$04$qZBvzCC4Oi85jTiIaYttZuQRl/6AotWi9GRexZ7v1Fg.l0pwn4iOO"],
  ["pässwörd 密码", "$2a$04$eKuDFtEzdKkivt80dLjFyeI9Wp44QpW0hG9QOm/iDVNvxczii.G6e"],
  [
    "0123456789ab0123456789ab0123456789ab0123456789ab0123456789ab0123456789ab",
    "$2a$04$HsP1UznyxBJLPrbmeNHTRuXRdnYQ3ousWaaNqf2ucperPUeEumfmS",
  ],
];

test("a hash has a salt of its own, and fits only its password", async () => {
  const [one, other] = await Promise.all([hashPassword("secret", 4), hashPassword("secret", 4)]);
  assert.match(one, /^\$2a\$04\$.{53}$/);
  assert.notEqual(one, other);
  assert.equal(await checkPassword("secret", one), true);
  for (const wrong of ["Secret", "secre", "secret\0", ""]) assert.equal(await checkPassword(wrong, one), false);
  assert.equal(await checkPassword("secret", one.slice(1)), false);
});

test("the hashes of etcd's library are understood, to the last byte of the longest password", async () => {
  for (const [password, hash] of HASHES_OF_GO) {
    for (const version of ["$2a", "$2b", "$2y"]) assert.equal(await checkPassword(password, version + hash.slice(3)), true);
    assert.equal(await checkPassword(`${password.slice(0, -1)}?`, hash), false);
    assert.equal(await checkPassword(`${password}?`, hash), false);
  }
});

test("a password that bcrypt would cut short is refused, and the error does not repeat it", async () => {
  for (const password of ["", "hunter\0two", "hunter".repeat(13), "ü".repeat(37)])
    await assert.rejects(hashPassword(password, 4), { code: "INVALID_ARGUMENT", message: /^password: (?!.*hunter)/ });
  await assert.rejects(hashPassword("secret", 3), { code: "INVALID_ARGUMENT" });
});

test("only the hashing thread gets a low priority", { skip: process.platform !== "linux" || getPriority() > 9 }, async () => {
  const before = getPriority();
  await hashPassword("secret", 4);
  assert.equal(getPriority(), before);
  assert.ok(readdirSync("/proc/self/task").some((thread) => getPriority(Number(thread)) === before + 10));
});

test("a missing file and a thread that crashes fail one call, and the next call works", async (t) => {
  const directory = mkdtempSync(path.join(tmpdir(), "passwords-"));
  t.after(() => rmSync(directory, { recursive: true }));
  const entry = pathToFileURL(path.join(directory, "password-worker.mjs"));
  const threads = new PasswordThreads({ entry });
  await assert.rejects(threads.hash("secret", 4), { code: "INVALID_ARGUMENT", message: /is missing.*bundle/ });
  writeFileSync(entry, "throw new Error('broken');");
  await assert.rejects(threads.hash("secret", 4), { code: "INTERNAL", message: /broken/ });
  writeFileSync(entry, `import ${JSON.stringify(passwordThreadFile())};`);
  assert.equal(await threads.check("secret", await threads.hash("secret", 4)), true);
  const endless = Array.from({ length: 10 }, () => assert.rejects(threads.hash("secret", 31), { code: "CLOSED" }));
  threads.close();
  await Promise.all(endless);
});

test("a process waits for its hash, and not for the idle thread", () => {
  const program = `import(${JSON.stringify(new URL("passwords.js", import.meta.url))}).then((m) => m.hashPassword("secret", 4)).then(console.log)`;
  assert.match(execFileSync(process.execPath, ["-e", program], { encoding: "utf8", timeout: 9_000 }), /^\$2a\$04\$/);
});
