/** Statically checks the examples in doc comments, and the shell and configuration blocks, not all of which can run here. */
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { parse } from "yaml";
import { repoPath, readText } from "../support/paths.ts";
import { DOCUMENTS, assertCompiles } from "./documents.ts";
import { program } from "../../src/cli/program.ts";

/** What an example in a doc comment may use without declaring it. */
const PRELUDE = `
import { createReadStream, createWriteStream } from "node:fs";
import { pipeline } from "node:stream/promises";
import { ThrottlerModule } from "@nestjs/throttler";
import { schedule, setRunCoordinator } from "node-cron";
import { z } from "zod";
import { Engine, connect, defineMachine, type Client, type ObjectStore, type Queue, type QueueJobContext } from "d-engine";
import { createPostgresStore, runDrizzleTransaction, type Outbox, type PostgresConnection, type SqlExecutor } from "d-engine/postgres";
import { objectStoreSuite, recordStoreSuite } from "d-engine/testing";
import { test } from "node:test";
import { setDefaultBackendFactory } from "bullmq";
import { createBackendFactory, importFromRedis } from "d-engine/bullmq";
import { createExpressRateLimitStore } from "d-engine/express-rate-limit";
import { dEnginePlugin } from "d-engine/fastify";
import { createFastifyRateLimitStore } from "d-engine/fastify-rate-limit";
import { DEngineModule, D_ENGINE } from "d-engine/nestjs";
import { createThrottlerStorage } from "d-engine/nestjs-throttler";
import { createRunCoordinator } from "d-engine/node-cron";
import { RateLimiterDEngine } from "d-engine/rate-limiter-flexible";
import { createAdapter, createEmitter } from "d-engine/socket.io";
import { Server } from "socket.io";
type Work = (...args: unknown[]) => Promise<void>;
declare const engine: Engine, client: Client, receipts: Queue<unknown>, stage: QueueJobContext["stage"];
declare const encryptionKey: string, secret: string, user: string, order: string, joinKey: string, container: string;
declare const pool: PostgresConnection & { end(): Promise<void> }, AzureStore: new (container: string) => ObjectStore;
declare const db: { transaction(work: (tx: SqlExecutor) => Promise<unknown>): Promise<unknown> };
declare const outbox: Outbox, tx: { run(text: string, values: unknown[]): Promise<object[]> };
declare const transfer: Work, exportCatalog: Work, runExport: Work, sync: Work, send: Work, backUp: Work, reconcile: Work;
const counter = defineMachine({ name: "counter", initial: { count: 0 }, commands: { add: (_, n: number) => n } });
const machine = await client.machine(defineMachine({
  name: "ledger",
  initial: { balances: new Map<string, number>() },
  commands: { deposit: (_, input: { account: string; amount: number }) => input.amount },
}));
`;
const EXPRESS = `import { rateLimit } from "express-rate-limit"; import session from "express-session";
import { createExpressSessionStore } from "d-engine/express-session"; declare const app: import("express").Express;`;
const FASTIFY = `import rateLimit from "@fastify/rate-limit"; import fastifySession from "@fastify/session";
import { createFastifySessionStore } from "d-engine/fastify-session"; declare const app: import("fastify").FastifyInstance;`;

test("every example in the package's doc comments compiles", () => {
  const files = readdirSync(repoPath("dist/types"), { recursive: true, encoding: "utf8" }).filter((name) =>
    name.endsWith(".d.ts"),
  );
  const examples = files.flatMap((document) => {
    const text = readText(`dist/types/${document}`);
    return [...text.matchAll(/@example\n([^]*?)\*\//g)].map(({ 1: code = "", index }) => ({
      document,
      line: text.slice(0, index).split("\n").length,
      code: `${PRELUDE}${document.includes("fastify") ? FASTIFY : EXPRESS}\n{\n${code.replaceAll(/^[\t ]*\*/gm, "")}}`,
    }));
  });
  assert.ok(examples.length > 20);
  assertCompiles(examples);
});

/** Checks a script's syntax, and its d-engine commands against the CLI's definitions. */
function checkShell(script: string): void {
  execFileSync("bash", ["-n"], { input: script, stdio: "pipe" });
  for (const [, line = ""] of script.replaceAll("\\\n", " ").matchAll(/^(?:sudo -u \S+ )?d-engine ([^#|<>&\n]+)/gm)) {
    const words = [...line.matchAll(/"([^"]*)"|'([^']*)'|\S+/g)].map((match) => match[1] ?? match[2] ?? match[0]);
    program.parseLine(words);
  }
}

const CHECKERS: Readonly<Record<string, (code: string) => unknown>> = {
  sh: checkShell,
  console: (code) => checkShell([...code.matchAll(/^\$ (.*\n)/gm)].map((match) => match[1]).join("")),
  js: (code) => execFileSync(process.execPath, ["--check", "--input-type=module"], { input: code, stdio: "pipe" }),
  json: JSON.parse,
  yaml: parse,
};

/** Plain text, and the languages that the tests of documents, formats, proxies and gRPC run. */
const OTHER_LANGUAGES = new Set(["", "text", "ts", "hex", "nginx", "haproxy", "go", "python"]);

test("every shell command and configuration block is valid", () => {
  for (const document of DOCUMENTS.filter((name) => /^(?:README|docs\/)/.test(name))) {
    for (const [, language = "", code = ""] of readText(document).matchAll(/^ *```(\w*).*\n([^]*?)^ *```$/gm)) {
      if (OTHER_LANGUAGES.has(language)) continue;
      const check = CHECKERS[language];
      assert.ok(check !== undefined, `${document}: no test checks blocks in "${language}"`);
      assert.doesNotThrow(() => check(code), `${document}:\n${code}`);
    }
  }
});

test("a syntax error, an unknown command and an unknown flag are detected", () => {
  for (const script of ["echo 'a", "d-engine member evict n1", "d-engine get a \\\n --prefixes"])
    assert.throws(() => checkShell(script));
});
