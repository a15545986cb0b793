/** Runs small applications with `handleSignals` as real processes. */
import { writeFileSync } from "node:fs";
import path from "node:path";
import type { TestContext } from "node:test";
import { CliProcess, type CliProcessOptions } from "../../src/cli/test/processes.ts";
import { createApplication } from "../docs/documents.ts";

const PRELUDE = `
import { once } from "node:events";
import { setTimeout as sleep } from "node:timers/promises";
import { Engine, connect } from "d-engine";
async function runEndlessJob(client, options = {}) {
  await client.queue("q").add("endless");
  await new Promise((started) => client.queue("q").work(options, () => new Promise(() => started())));
}
`;

/** Returns the directory of an application whose program is main.js. */
export function writeApplication(code: string, prelude: string = PRELUDE): string {
  const cwd = createApplication();
  writeFileSync(path.join(cwd, "main.js"), `${prelude}\n${code}\nconsole.log("started");`);
  return cwd;
}

export function startApplication(context: TestContext, cwd: string, options: CliProcessOptions = {}): CliProcess {
  return new CliProcess(context, ["main.js"], { command: [process.execPath], cwd, ...options });
}
