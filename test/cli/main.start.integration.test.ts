/**
 * Tests `npm start`. The server must print its address and usage hints, and shut down gracefully
 * however it is stopped.
 */
import assert from "node:assert/strict";
import { spawn, spawnSync } from "node:child_process";
import { once } from "node:events";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { EXIT } from "../../src/cli/exit.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { ROOT } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

interface StartedServer {
  readonly pid: number;
  readonly address: string;
  /** Resolves with the full output and exit status once the process has exited. */
  readonly exited: Promise<{ readonly stderr: string; readonly code: number | null }>;
}

/** Starts the command in its own process group, as terminals and supervisors do. */
async function start(context: TestContext, command: string, args: readonly string[]): Promise<StartedServer> {
  const directory = temporaryDirectory();
  const options = [
    "--data-dir",
    path.join(directory, "data"),
    "--listen-client-urls",
    "http://127.0.0.1:0",
    "--log-format",
    "text",
  ];
  const child = spawn(command, [...args, ...options], { cwd: ROOT, detached: true, stdio: ["ignore", "pipe", "pipe"] });
  const pid = child.pid ?? 0;
  let stderr = "";
  const exited = once(child, "close").then(([code]) => ({ stderr, code: code as number | null }));
  context.after(async () => {
    try {
      process.kill(-pid, "SIGKILL");
    } catch {
      // The process has already exited.
    }
    await exited;
  });
  child.stdout.resume();
  await new Promise<void>((resolve) => {
    child.once("close", () => resolve());
    child.stderr.on("data", (bytes: Buffer) => {
      stderr += String(bytes);
      if (stderr.includes("ready to serve client requests")) resolve();
    });
  });
  const [, address = ""] = /clients(?: +|":")http:\/\/([^\s"]+)/.exec(stderr) ?? [];
  assert.match(stderr, /try, in another terminal:\n {2}node dist\/cli\/main\.js put /, stderr);
  return { pid, address, exited };
}

test("the runner forwards signals to the server", { timeout: 120_000 }, async (context) => {
  const { pid, address, exited } = await start(context, process.execPath, [path.join(ROOT, "scripts/run.mjs"), "start"]);
  assert.equal((await run(["put", "a", "b", "--endpoints", address])).code, EXIT.ok);
  process.kill(pid, "SIGTERM");
  const { stderr, code } = await exited;
  assert.match(stderr, /info +closed/);
  assert.equal(code, EXIT.ok);
});

const NO_NPM = spawnSync("npm", ["--version"]).status === 0 ? false : "npm is not installed";

for (const signal of ["SIGINT", "SIGTERM"] as const) {
  test(
    `npm start shuts down gracefully when its process group receives ${signal}`,
    { timeout: 120_000, skip: NO_NPM },
    async (context) => {
      const { pid, exited } = await start(context, "npm", ["start", "--"]);
      process.kill(-pid, signal);
      const { stderr } = await exited;
      assert.match(stderr, /shutting down: draining in-flight requests, then transferring leadership/);
      assert.match(stderr, /info +closed/);
    },
  );
}
