/** Tests stopping `npm start` and `npm test` the way a user would. */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, existsSync } from "node:fs";
import path from "node:path";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { write } from "../support/toolchain.ts";
import { repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { NO_POSIX_SHELL } from "../support/platform.ts";

const options = { skip: NO_POSIX_SHELL, timeout: 60_000 };

/**
 * Creates a project with our scripts. Its program creates the file "running" and takes half a
 * second to stop.
 */
function createProject(start: string): string {
  const directory = temporaryDirectory();
  cpSync(repoPath("scripts"), path.join(directory, "scripts"), { recursive: true });
  write(directory, {
    "package.json": JSON.stringify({ type: "module", scripts: { start: "node start.mjs" } }),
    "start.mjs": `import { install, runNode } from "./scripts/prepare.ts"; ${start}`,
    "slow.cjs": `
      const stop = () => setTimeout(() => (require("node:fs").writeFileSync("stopped", ""), process.exit(1)), 500);
      process.on("SIGINT", stop).on("SIGTERM", stop);
      setTimeout(() => {}, 20_000);
      require("node:fs").writeFileSync("running", "");`,
  });
  return directory;
}

async function startInGroup(directory: string): Promise<ReturnType<typeof spawn> & { readonly pid: number }> {
  const npm = spawn("npm", ["start", "--silent"], { cwd: directory, detached: true });
  while (!existsSync(path.join(directory, "running"))) await sleep(20);
  return npm as typeof npm & { readonly pid: number };
}

test("SIGTERM to npm stops its child program", options, async () => {
  const directory = createProject(`await runNode("slow.cjs", []);`);
  const npm = await startInGroup(directory);
  npm.kill("SIGTERM");
  // The output closes when the last process exits.
  await text(npm.stdout!);
  assert.ok(existsSync(path.join(directory, "stopped")));
});

test("after Ctrl-C, the prompt does not return before the installation has stopped", options, async () => {
  const directory = createProject(`process.env.npm_execpath = "slow.cjs"; await install();`);
  const npm = await startInGroup(directory);
  process.kill(-npm.pid, "SIGINT");
  await once(npm, "exit");
  assert.ok(existsSync(path.join(directory, "stopped")));
});
