/** Tests how a command obtains its user name and password. */
import assert from "node:assert/strict";
import { PassThrough, Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { parseCommandLine } from "./command-line.ts";
import type { World } from "./command.ts";
import { commands } from "./commands/index.ts";
import { EXIT } from "./exit.ts";
import { LOGIN_OPTIONS, loginOf } from "./login.ts";
import { readPassword } from "./password-input.ts";

const found = (args: readonly string[], environment: Record<string, string> = {}): unknown =>
  loginOf(parseCommandLine({ name: "x", summary: "", words: [], options: LOGIN_OPTIONS }, args), environment);

test("flags override variables, ours override etcdctl's, and NAME:PASSWORD is split only without a separate password", () => {
  const inherited = { ETCDCTL_USER: "e:1", D_ENGINE_USER: "d", ETCDCTL_PASSWORD: "2" };
  assert.equal(found([], { ETCDCTL_PASSWORD: "2" }), undefined);
  assert.equal(found(["--user="], inherited), undefined);
  assert.deepEqual(found([], inherited), { name: "d", password: "2" });
  assert.deepEqual(found([], { ETCDCTL_USER: "e:1:2" }), { name: "e", password: "1:2" });
  assert.deepEqual(found(["--user", "a:b"], inherited), { name: "a", password: "b" });
  assert.deepEqual(found(["--user", "a"], inherited), { name: "a", password: "2" });
  assert.deepEqual(found(["--user", "a:b", "--password", "c"]), { name: "a:b", password: "c" });
  assert.deepEqual(found(["--auth-jwt-token", "t"], inherited), { token: "t" });
  assert.deepEqual(found(["--user", "a"], { D_ENGINE_TOKEN: "t" }), { name: "a", password: undefined });
  assert.throws(() => found(["--user", "a", "--token", "t"]), { message: "a user and a token exclude each other" });
  assert.throws(() => found(["--password", "p"]), { message: "--password needs --user" });
  assert.throws(() => found(["--token", "se\ncret"]), { message: "a token is a text of printable ASCII" });
});

test("every command that contacts a server accepts credentials", () => {
  for (const { spec } of commands.filter((each) => each.spec.options.some(({ name }) => name === "endpoints")))
    for (const option of LOGIN_OPTIONS) assert.ok(spec.options.includes(option), `${spec.name} --${option.name}`);
});

const worldOf = (stdin: Readable, isTyped = false, signal = new AbortController().signal): World => ({
  environment: {},
  stdin,
  isTerminal: { stdin: isTyped, stdout: false, stderr: false },
  signal,
  onHangup() {},
  onNodeMessage() {},
  print: () => Promise.resolve(),
  say() {},
});
const bytesOf = (...pieces: readonly string[]): Readable => Readable.from(pieces.map((piece) => Buffer.from(piece)));

test("a password is one line of standard input, and the rest is left for the command", async () => {
  const world = worldOf(bytesOf("fir", "st one\r\nsecond\nthe ", "rest\n"));
  assert.equal(await readPassword(world, "password"), "first one");
  assert.equal(await readPassword(world, "password"), "second");
  assert.equal(await text(world.stdin), "the rest\n");
  await assert.rejects(readPassword(world, "password"), { code: EXIT.usage, message: /has no line with the password/ });
  assert.equal(await readPassword(worldOf(bytesOf("no end of line")), "password"), "no end of line");
  await assert.rejects(readPassword(worldOf(bytesOf("x".repeat(5_000))), "password"), { message: /longer than 4096 bytes/ });
});

test("the password prompt supports erasing and canceling", async () => {
  assert.equal(await readPassword(worldOf(bytesOf("wrong\x15\x7fpä\x7fass\r"), true), "password"), "pass");
  await assert.rejects(readPassword(worldOf(bytesOf("pa\x03"), true), "password"), { message: "interrupted" });
  const controller = new AbortController();
  const waiting = readPassword(worldOf(new PassThrough(), false, controller.signal), "password");
  controller.abort();
  await assert.rejects(waiting, { message: "interrupted" });
});
