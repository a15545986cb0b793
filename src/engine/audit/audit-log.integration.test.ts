/** Tests the audit log on real files and pipes, without an engine. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import * as fs from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { createNodeClock } from "../../host/time/node-clock.ts";
import type { AuditEvent } from "./audit-line.ts";
import type { AuditLog } from "./audit-log.ts";
import { resolveOptions } from "../../options/resolve-options.ts";
import type { AuditOptions, AuditSettings } from "../../options/audit-options.ts";
import { createAuditLog, attachAuditLog } from "./audit-writer.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const LINUX = { skip: process.platform === "linux" ? false : "requires /dev/full and mkfifo", timeout: 20_000 };
const clock = createNodeClock();

const resolveAudit = (audit: AuditOptions): AuditSettings | undefined =>
  resolveOptions({ dataDir: "memory:", audit }).settings.audit;

function put(key: string, overrides: Partial<AuditEvent> = {}): AuditEvent {
  return { user: "ada", address: "10.0.0.1", operation: "Put", keys: [{ key }], outcome: "ok", ...overrides };
}

function openLog(context: TestContext, options: Partial<AuditOptions> = {}) {
  const file = path.join(temporaryDirectory(), "audit");
  const warnings: string[] = [];
  const warn = (message: string, fields: object): void => void warnings.push(`${message} ${JSON.stringify(fields)}`);
  const log: AuditLog = createAuditLog(resolveAudit({ to: file, ...options })!, { clock, member: "n1", warn });
  context.after(() => log.close(0));
  return { file, warnings, log };
}

/** The log line fields that the tests inspect. */
interface Line {
  readonly time: string;
  readonly user: string;
  readonly keys: readonly [{ readonly key: string }];
  readonly moreKeys?: number;
  readonly revision?: number;
  readonly outcome?: string;
  readonly droppedLines?: number;
}

function parseLines(text: string): Line[] {
  return text.split("\n").flatMap((line) => (line === "" ? [] : [JSON.parse(line)]));
}

function readLines(file: string): Line[] {
  return fs.existsSync(file) ? parseLines(fs.readFileSync(file, "utf8")) : [];
}

async function until(isDone: () => boolean): Promise<void> {
  while (!isDone()) await sleep(10);
}

test("a line records the whole call, truncating long keys, lists and names", async (context) => {
  const { log, file } = openLog(context);
  log.record(put(Buffer.from('ä\n"b').toString("latin1"), { revision: 7 }));
  const keys = [{ key: "\xff", end: "z".repeat(1 << 20) }, ...Array.from({ length: 99 }, () => ({ key: "k" }))];
  log.record(put("", { keys, user: "u".repeat(10_000), outcome: "denied", code: "PERMISSION_DENIED" }));
  await log.close(5_000);
  const [{ time, ...first }, second] = readLines(file) as [Line, Line];
  assert.ok(Math.abs(Date.parse(time) - Date.now()) < 60_000);
  const call = { user: "ada", address: "10.0.0.1", operation: "Put", keys: [{ key: 'ä\n"b' }], revision: 7, outcome: "ok" };
  assert.deepEqual(first, { member: "n1", ...call });
  assert.deepEqual(second.keys[0], { keyBase64: "/w==", end: "z".repeat(256), cut: true });
  assert.deepEqual([second.keys.length, second.moreKeys, second.user.length], [16, 84, 256]);
  if (process.platform !== "win32") assert.equal(fs.statSync(file).mode & 0o777, 0o600);
});

test("a rule omits only lines that match it fully, and never one with a key outside its prefixes", async (context) => {
  const { log, file } = openLog(context, {
    omit: [{ users: ["ada"], prefixes: ["a/"], outcomes: ["ok"] }, { operations: ["X"] }],
  });
  const range = (end: string): Partial<AuditEvent> => ({ keys: [{ key: "a/", end }] });
  const omitted = [put("a/1"), put("", range("a0")), put("", range("a/z")), put("b", { operation: "X" })];
  const kept = [
    put("a"),
    put("a/1", { user: "bob" }),
    put("a/1", { user: undefined }),
    put("a/1", { outcome: "denied" }),
    put("", { keys: [] }),
    put("", { keys: [{ key: "a/1" }, { key: "b" }] }),
    ...["a1", "a00", "\0"].map((end) => put("", range(end))),
  ];
  for (const event of omitted) log.record({ ...event, revision: -1 });
  for (const [revision, event] of kept.entries()) log.record({ ...event, revision });
  await log.close(5_000);
  assert.deepEqual(
    readLines(file).map(({ revision }) => revision),
    [...kept.keys()],
  );
});

test("options that are misspelled or would omit everything are rejected", () => {
  for (const omit of [
    [{}],
    [{ users: [] }],
    [{ user: ["a"] }],
    [{ users: "a" }],
    [{ outcomes: ["good"] }],
    [null],
    [undefined],
    {},
  ])
    assert.throws(() => resolveAudit({ to: "stdout", omit: omit as never }), { code: "INVALID_ARGUMENT" });
  for (const options of [{}, null, "file"]) assert.throws(() => resolveAudit(options as never), { code: "INVALID_ARGUMENT" });
});

test("after the file is moved, lines go to a new file without a signal", { timeout: 20_000 }, async (context) => {
  const { log, file } = openLog(context);
  log.record(put("one"));
  await until(() => readLines(file).length === 1);
  fs.renameSync(file, `${file}.1`);
  log.record(put("two"));
  await log.close(5_000);
  assert.deepEqual(
    [`${file}.1`, file].map((name) => readLines(name).map(({ keys }) => keys[0].key)),
    [["one"], ["two"]],
  );
});

/** @guarantee audit-log */
test("a flood of denials is counted and displaces no change, even from another thread's log", async (context) => {
  const { log, file } = openLog(context, { maxRejectionsPerSecond: 10 });
  const other = createAuditLog(attachAuditLog(log), { clock, member: "n1", warn: assert.fail });
  for (let i = 0; i < 1_000; i++) other.record(put("a", { outcome: "unauthenticated" }));
  other.record(put("change"));
  await other.close(0);
  await log.close(5_000);
  const lines = readLines(file);
  const denials = lines.filter(({ outcome }) => outcome === "unauthenticated").length;
  // The flood may spill into the next second.
  assert.ok(denials >= 10 && denials <= 20, String(denials));
  assert.deepEqual([lines.at(-2)!.keys[0].key, lines.at(-1)!.droppedLines], ["change", 1_000 - denials]);
});

/** @guarantee audit-log */
test(
  "on a full disk, lines are buffered up to the limit, and drops are reported once space is available",
  LINUX,
  async (context) => {
    const { log, file, warnings } = openLog(context, { maxBufferBytes: 65_536 });
    fs.symlinkSync("/dev/full", file);
    for (let i = 0; i < 2_000; i++) log.record(put(String(i)));
    await until(() => warnings.length > 0);
    assert.match(warnings[0]!, /failed to write audit log.*ENOSPC/);
    fs.unlinkSync(file);
    await until(() => readLines(file).at(-1)?.droppedLines !== undefined);
    const lines = readLines(file);
    assert.ok(fs.statSync(file).size < 66_000);
    assert.equal(lines.length - 1 + lines.at(-1)!.droppedLines!, 2_000);
    assert.equal(log.droppedLines, lines.at(-1)!.droppedLines);
    assert.match(warnings[1]!, /dropped audit log lines/);
  },
);

/** @guarantee audit-log */
test("an unread pipe loses no lines within the limit, and a closed one does not delay shutdown", LINUX, async (context) => {
  const { log, file, warnings } = openLog(context);
  execFileSync("mkfifo", [file]);
  const reader = fs.openSync(file, fs.constants.O_RDONLY | fs.constants.O_NONBLOCK);
  // Several times the pipe's capacity.
  for (let i = 0; i < 2_000; i++) log.record(put(String(i)));
  await sleep(100);
  let text = "";
  const buffer = Buffer.alloc(50_000);
  await until(() => {
    try {
      text += buffer.toString("utf8", 0, fs.readSync(reader, buffer));
    } catch {
      // The pipe is currently empty.
    }
    return text.includes('"1999"') && text.endsWith("\n");
  });
  assert.deepEqual(
    parseLines(text).map(({ keys }) => Number(keys[0].key)),
    [...Array(2_000).keys()],
  );
  fs.closeSync(reader);
  log.record(put("last"));
  await until(() => warnings.length > 0);
  await log.close(50);
  assert.match(warnings.join("\n"), /EPIPE.*\n.*is incomplete.*"unwrittenLines":1/);
});
