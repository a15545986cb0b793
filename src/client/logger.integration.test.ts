/** Tests the `log` option with the real libraries. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import { ConsoleLogger, Logger as NestLogger } from "@nestjs/common";
import { fastify } from "fastify";
import { pino } from "pino";
import { Engine, connect, type LogOption, type LogRecord } from "../index.ts";
import { serve } from "../server/index.ts";
import { callLogger } from "./settings.ts";
import { ROOT } from "../../test/support/paths.ts";

const RECORDS: readonly LogRecord[] = (["debug", "info", "warn", "error"] as const).map((level) => ({
  level,
  message: "100%s",
  fields: { pid: 1, level: 3, reason: "a b" },
}));
const LINE = 'd-engine: 100%s pid=1 level=3 reason="a b"';

/** Logs before the options are resolved, because of the variable, and afterwards. */
async function openAndClose(log: LogOption): Promise<void> {
  await (await Engine.open({ dataDir: "memory:", thread: "inline", env: { D_ENGINE_NAME: "n1" }, log })).close();
}

interface PinoEntry {
  readonly level: number;
  readonly pid: number;
  readonly msg: string;
  readonly component?: string;
  readonly dEngine: LogRecord["fields"];
}

function createPinoStream(): { readonly entries: PinoEntry[]; write(line: string): void } {
  const entries: PinoEntry[] = [];
  return { entries, write: (line) => void entries.push(JSON.parse(line) as PinoEntry) };
}

test("pino receives the level, the message and the fields, which do not shadow its own", () => {
  const stream = createPinoStream();
  const logger = pino({ level: "debug" }, stream);
  for (const record of RECORDS) callLogger(logger, record);
  assert.deepEqual(
    stream.entries.map(({ level, pid, msg, dEngine }) => [level, pid, msg, dEngine]),
    [20, 30, 40, 50].map((level) => [level, process.pid, "100%s", RECORDS[0]!.fields]),
  );
});

test("an engine logs to pino, and a client to Fastify's logger", async () => {
  const stream = createPinoStream();
  await using engine = await Engine.open({ dataDir: "memory:", log: pino({}, stream).child({ component: "engine" }) });
  await using server = await serve(engine, { listen: "127.0.0.1:0" });
  await using client = await connect({ endpoints: server.addresses, log: fastify({ logger: { stream } }).log });
  await client.put("a", "1");
  assert.ok(stream.entries.some(({ component, msg }) => component === "engine" && /leader/.test(msg)));
  assert.ok(stream.entries.some(({ msg, dEngine }) => msg === "connected" && String(dEngine["address"]).includes("127.0.0.1")));
});

test("Nest's logger receives one message per record, at its own levels", (context) => {
  const printed: unknown[] = [];
  class RecordingLogger extends ConsoleLogger {
    protected override printMessages(messages: unknown[], name?: string, level?: string): void {
      printed.push([level, name, ...messages]);
    }
  }
  NestLogger.overrideLogger(new RecordingLogger());
  context.after(() => NestLogger.overrideLogger(new ConsoleLogger()));
  for (const record of RECORDS) callLogger(new NestLogger("App"), record);
  callLogger(NestLogger, RECORDS[1]!);
  assert.deepEqual(printed, [
    ...["debug", "log", "warn", "error"].map((level) => [level, "App", LINE]),
    ["log", undefined, LINE],
  ]);
});

test("console and console.log print one line per record, whatever it contains", () => {
  const source = `
    import { Engine } from "d-engine";
    import { callLogger } from "./src/client/settings.ts";
    for (const log of [console.log, console]) {
      await (await Engine.open({ dataDir: "memory:", log })).close();
      callLogger(log, { level: "info", message: "a\\nb\\u001B%s", fields: { stack: "c\\nd\\u2028" } });
    }`;
  const output = execFileSync(process.execPath, ["--input-type=module", "--eval", source], { cwd: ROOT, encoding: "utf8" });
  const lines = output.trimEnd().split("\n");
  for (const line of lines) assert.match(line, /^d-engine (?:debug|info): \S/);
  assert.ok(lines.length >= 4, output);
  assert.equal(lines.filter((line) => line === 'd-engine info: a\\nb\\u001b%s stack="c\\nd\\u2028"').length, 2, output);
});

test("a function receives records, and a logger that is a plain object keeps its state", async () => {
  const records: LogRecord[] = [];
  await openAndClose((record) => records.push(record));
  assert.deepEqual(records[0], {
    level: "info",
    message: "read options from the environment",
    fields: { used: "D_ENGINE_NAME", ignored: "" },
  });
  const logger = {
    lines: [] as string[],
    log(line: string): void {
      this.lines.push(line);
    },
    warn: assert.fail,
    error: assert.fail,
  };
  await openAndClose(logger);
  assert.equal(logger.lines[0], 'd-engine: read options from the environment used=D_ENGINE_NAME ignored=""');
  assert.ok(logger.lines.length > 1);
});

test("a logger that throws or rejects does not disturb the engine, and is reported once", async (context) => {
  const warnings: string[] = [];
  const onWarning = ({ message }: Error): void => void warnings.push(message);
  process.on("warning", onWarning);
  context.after(() => process.off("warning", onWarning));
  for (const method of [() => assert.fail("thrown"), () => Promise.reject(new Error("rejected"))])
    await openAndClose({ info: method, warn: method, error: method });
  assert.equal(warnings.filter((message) => message.startsWith("log: has thrown")).length, 1);
});

test("an object that lacks a logger's methods is rejected", async () => {
  const expected = { code: "INVALID_ARGUMENT", message: /^log: must be a function, or a logger with/ };
  for (const log of [{}, { info() {} }, null, "console"] as unknown as LogOption[]) {
    await assert.rejects(openAndClose(log), expected);
    await assert.rejects(connect({ endpoints: ["127.0.0.1:1"], log }), expected);
  }
});
