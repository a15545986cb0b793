/** Tests how a command obtains its user name and password. */
import assert from "node:assert/strict";
import { PassThrough, Readable } from "node:stream";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { type ProcessIo, defineCommand } from "./command.ts";
import { promptCommands } from "./commands/index.ts";
import { EXIT } from "./exit.ts";
import { CREDENTIAL_OPTIONS, resolveCliCredentials } from "./connection.ts";
import { readPassword } from "./input.ts";

const parseLogin = (args: readonly string[], environment: Record<string, string> = {}): unknown =>
  resolveCliCredentials(defineCommand("x", CREDENTIAL_OPTIONS).parseLine(args).line, environment);

test("flags override variables, ours override etcdctl's, and NAME:PASSWORD is split only without a separate password", () => {
  const inherited = { ETCDCTL_USER: "e:1", D_ENGINE_USER: "d", ETCDCTL_PASSWORD: "2" };
  assert.equal(parseLogin([], { ETCDCTL_PASSWORD: "2" }), undefined);
  assert.equal(parseLogin(["--user="], inherited), undefined);
  assert.deepEqual(parseLogin([], inherited), { name: "d", password: "2" });
  assert.deepEqual(parseLogin([], { ETCDCTL_USER: "e:1:2" }), { name: "e", password: "1:2" });
  assert.deepEqual(parseLogin(["--user", "a:b"], inherited), { name: "a", password: "b" });
  assert.deepEqual(parseLogin(["--user", "a"], inherited), { name: "a", password: "2" });
  assert.deepEqual(parseLogin(["--user", "a:b", "--password", "c"]), { name: "a:b", password: "c" });
  assert.deepEqual(parseLogin(["--auth-jwt-token", "t"], inherited), { token: "t" });
  assert.deepEqual(parseLogin(["--user", "a"], { D_ENGINE_TOKEN: "t" }), { name: "a", password: undefined });
  assert.throws(() => parseLogin(["--user", "a", "--token", "t"]), { message: "a user and a token are mutually exclusive" });
  assert.throws(() => parseLogin(["--password", "p"]), { message: "--password requires --user" });
  assert.throws(() => parseLogin(["--token", "se\ncret"]), { message: "token must consist of printable ASCII characters" });
});

test("every command that contacts a server accepts credentials", () => {
  for (const { path, options } of promptCommands.filter((command) => command.options.some(({ long }) => long === "--endpoints")))
    for (const option of CREDENTIAL_OPTIONS) assert.ok(options.includes(option), `${path} ${option.long}`);
});

const createWorld = (stdin: Readable, isTty = false, signal = new AbortController().signal): ProcessIo => ({
  environment: {},
  stdin,
  isTerminal: { stdin: isTty, stdout: false, stderr: false },
  signal,
  onHangup() {},
  onNodeMessage() {},
  print: () => Promise.resolve(),
  printStderr() {},
});
const streamOf = (...chunks: readonly string[]): Readable => Readable.from(chunks.map((chunk) => Buffer.from(chunk)));

test("a password is one line of standard input, and the rest is left for the command", async () => {
  const world = createWorld(streamOf("fir", "st one\r\nsecond\nthe ", "rest\n"));
  assert.equal(await readPassword(world, "password"), "first one");
  assert.equal(await readPassword(world, "password"), "second");
  assert.equal(await text(world.stdin), "the rest\n");
  await assert.rejects(readPassword(world, "password"), { code: EXIT.usage, message: /expected the password on standard input/ });
  assert.equal(await readPassword(createWorld(streamOf("\uFEFFmarked\r\n")), "password"), "marked");
  for (const encoding of ["utf16le", "latin1"] as const)
    await assert.rejects(readPassword(createWorld(Readable.from([Buffer.from("pä\n", encoding)])), "password"), /not UTF-8/);
  assert.equal(await readPassword(createWorld(streamOf("no end of line")), "password"), "no end of line");
  await assert.rejects(readPassword(createWorld(streamOf("x".repeat(5_000))), "password"), { message: /exceeds 4096 bytes/ });
});

test("the password prompt supports erasing and canceling", async () => {
  assert.equal(await readPassword(createWorld(streamOf("wrong\x15\x7fpä\x7fass\r"), true), "password"), "pass");
  await assert.rejects(readPassword(createWorld(streamOf("pa\x03"), true), "password"), { message: "interrupted" });
  const controller = new AbortController();
  const waiting = readPassword(createWorld(new PassThrough(), false, controller.signal), "password");
  controller.abort();
  await assert.rejects(waiting, { message: "interrupted" });
});
