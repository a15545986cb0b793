/** Installs the package into a new project outside the checkout, in each way that the documentation shows. */
import assert from "node:assert/strict";
import { existsSync, readdirSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { VERSION } from "../../src/version.ts";
import { extractBlocks } from "../docs/documents.ts";
import { cloneInto } from "../support/clone.ts";
import { ROOT } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { run, runNode, write } from "../support/toolchain.ts";

function succeed(directory: string, command: string, ...args: readonly string[]): string {
  const { status, output } = run(directory, command, args);
  assert.equal(status, 0, output);
  return output;
}

function createGitUrl(): string {
  const repository = temporaryDirectory();
  cloneInto(repository);
  const author = ["-c", "user.name=test", "-c", "user.email=test@example.org", "-c", "commit.gpgsign=false"];
  for (const args of [["init"], ["add", "."], [...author, "commit", "--quiet", "--message=test"]])
    succeed(repository, "git", ...args);
  return `git+${pathToFileURL(repository).href}`;
}

function createTarball(): string {
  const directory = temporaryDirectory();
  succeed(ROOT, "npm", "pack", "--ignore-scripts", "--pack-destination", directory);
  return path.join(directory, readdirSync(directory)[0]!);
}

for (const [name, createSource] of Object.entries({ "a git URL": createGitUrl, "its tarball": createTarball })) {
  test(`installed from ${name}, the package runs the README's first example and the CLI`, { timeout: 600_000 }, () => {
    const project = temporaryDirectory();
    write(project, { "package.json": '{ "type": "module" }', "main.ts": extractBlocks("README.md")[0]!.code });
    succeed(project, "npm", "install", "--no-audit", "--no-fund", "--prefer-offline", createSource());
    assert.match(runNode(project, "main.ts"), /^active$/m);
    assert.ok(succeed(project, "npx", "--no", "--", "d-engine", "version").includes(VERSION));
  });
}

test("npm ci --omit=dev in a clone installs no development dependency", { timeout: 600_000 }, () => {
  const clone = temporaryDirectory();
  cloneInto(clone);
  succeed(clone, "npm", "ci", "--omit=dev", "--prefer-offline");
  assert.deepEqual(
    ["croner", "rolldown"].map((name) => existsSync(path.join(clone, "node_modules", name))),
    [true, false],
  );
});
