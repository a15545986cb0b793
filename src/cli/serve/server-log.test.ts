import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { closeSync, constants, openSync, readFileSync, renameSync, truncateSync } from "node:fs";
import path from "node:path";
import { Readable } from "node:stream";
import { test } from "node:test";
import type { ProcessIo } from "../command.ts";
import { createServerLog } from "./server-log.ts";
import { NO_POSIX_SHELL } from "../../../test/support/platform.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

function captureLog(
  format: "text" | "json" | undefined,
  isTerminal: boolean,
  level: "debug" | "info" | "warn" | "error" = "info",
  message = "odd",
): readonly string[] {
  const lines: string[] = [];
  const world: ProcessIo = {
    environment: {},
    stdin: Readable.from([]),
    isTerminal: { stdin: false, stdout: false, stderr: isTerminal },
    signal: new AbortController().signal,
    onHangup() {},
    onNodeMessage() {},
    print: () => Promise.resolve(),
    printStderr: (text) => void lines.push(text),
  };
  const log = createServerLog(world, { logLevel: level, logFormat: format, logOutputs: ["stderr"] });
  log.write("debug", "unseen");
  log.write("info", "opened", { name: "n1", term: 3 });
  log.write("warn", message, { name: 'a b\n2026 error "forged"', ok: true });
  return lines;
}

test("the log is text on a terminal and JSON elsewhere, unless a format is given", () => {
  for (const lines of [captureLog(undefined, true), captureLog("text", false)]) {
    assert.equal(lines.length, 2);
    assert.match(lines[0] ?? "", /^\d{4}-\d\d-\d\dT[\d:.]+Z info {2}opened name=n1 term=3$/);
  }
  for (const lines of [captureLog(undefined, false), captureLog("json", true)]) {
    const [first = {}, second = {}] = lines.map((line) => JSON.parse(line) as Readonly<Record<string, unknown>>);
    assert.deepEqual([first["level"], first["msg"], first["name"], first["term"]], ["info", "opened", "n1", 3]);
    assert.deepEqual(Object.keys(first), ["level", "ts", "caller", "name", "term", "msg"], "the keys of etcd's log");
    assert.match(String(first["ts"]), /^\d{4}-\d\d-\d\dT[\d:.]+Z$/);
    assert.equal(second["level"], "warn");
  }
});

test("messages below the level are not logged", () => {
  assert.equal(captureLog("text", false, "debug").length, 3);
  assert.equal(captureLog("json", false, "debug").length, 3);
  assert.equal(captureLog("json", false, "warn").length, 1);
  assert.equal(captureLog("text", false, "error").length, 0);
});

test("a field value cannot forge another line or field", () => {
  const [, odd = ""] = captureLog("text", false);
  assert.ok(odd.endsWith(String.raw`odd name="a b\n2026 error \"forged\"" ok=true`), odd);
});

test("a name in a message cannot forge another line", () => {
  const [, line = ""] = captureLog("text", false, "info", "queue a\n2026 error forged\r");
  assert.ok(line.includes("queue a\n    2026 error forged\\x0d name="), line);
});

test("logging continues in a new file after rotation, and an unwritable file is rejected", () => {
  const directory = temporaryDirectory();
  const file = path.join(directory, "log");
  const world = {
    isTerminal: { stderr: false },
    say: () => assert.fail("the log must only be written to its file"),
  } as unknown as ProcessIo;
  const log = createServerLog(world, { logLevel: "info", logFormat: "text", logOutputs: [file] });
  log.write("info", "one");
  renameSync(file, `${file}.1`);
  log.write("info", "two");
  log.reopen();
  log.write("info", "three");
  const wordsIn = (name: string): readonly string[] => readFileSync(name, "utf8").match(/(?<=info {2})\w+/g) ?? [];
  assert.deepEqual([wordsIn(`${file}.1`), wordsIn(file)], [["one", "two"], ["three"]]);
  // This is what logrotate's copytruncate does.
  truncateSync(file);
  log.write("info", "four");
  assert.match(readFileSync(file, "utf8"), /^\d\S+ info {2}four\n$/);
  const nowhere = path.join(directory, "none", "log");
  assert.throws(
    () => createServerLog(world, { logLevel: "info", logFormat: "text", logOutputs: [nowhere] }),
    /log-outputs: ENOENT/,
  );
});

test("a pipe whose reader has exited is reported once, and no longer written to", { skip: NO_POSIX_SHELL }, () => {
  const pipe = path.join(temporaryDirectory(), "pipe");
  execFileSync("mkfifo", [pipe]);
  const reader = openSync(pipe, constants.O_RDONLY | constants.O_NONBLOCK);
  const errors: string[] = [];
  const world = { printStderr: (line: string) => void errors.push(line) } as ProcessIo;
  const log = createServerLog(world, { logLevel: "info", logFormat: "text", logOutputs: [pipe] });
  closeSync(reader);
  for (const message of ["one", "two"]) log.write("info", message);
  assert.equal(errors.length, 1);
  assert.match(errors[0]!, /failed to write log to .*EPIPE/);
});
