/** @guarantee shared-directories */
/** Where an engine without `dataDir` writes. test/interop/file-watchers.serial.interop.test.ts runs the tools that care. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { mkdirSync, readdirSync, realpathSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import { defaultDataDir } from "../../src/options/default-data-dir.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const WORKSPACE = '{ "workspaces": ["apps/*"] }';

function createTree(files: Readonly<Record<string, string>>): string {
  const root = realpathSync(temporaryDirectory());
  for (const [name, text] of Object.entries(files)) {
    mkdirSync(path.dirname(path.join(root, name)), { recursive: true });
    writeFileSync(path.join(root, name), text);
  }
  return root;
}

test("the processes of a workspace share one hidden store, and the one that creates it prints its path", async () => {
  const program = `import { Engine } from ${JSON.stringify(import.meta.resolve("d-engine"))};
    const engine = await Engine.open({ env: {} });
    await engine.queue("q").add(1);
    console.log(String((await engine.queue("q").getCounts()).waiting));
    await engine.close();`;
  const root = createTree({
    "package.json": WORKSPACE,
    "apps/web/package.json": "{}",
    "apps/web/main.mjs": program,
    "apps/cron/package.json": "{}",
    "apps/cron/main.mjs": program,
  });
  const store = path.join(root, ".d-engine-data");
  const run = async (script: string, cwd: string): Promise<string[]> =>
    Object.values(await promisify(execFile)(process.execPath, [script], { cwd }));
  assert.deepEqual(await run("main.mjs", path.join(root, "apps/web")), ["1\n", `d-engine: created a store in ${store}\n`]);
  assert.deepEqual(await run(path.join(root, "apps/cron/main.mjs"), temporaryDirectory()), ["2\n", ""]);
  const extensions = readdirSync(store, { recursive: true, encoding: "utf8" }).map((name) => path.extname(name));
  assert.doesNotMatch(extensions.join(), /js|ts/);
});

for (const [title, files, script, cwd, expected] of [
  ["pnpm's workspace", "a/pnpm-workspace.yaml a/b/package.json a/b/pnpm-lock.yaml", "a/b/main.js", "a/b", "a"],
  ["the project above a build's output", "a/package.json a/dist/package.json", "a/dist/main.js", "a/dist", "a"],
  ["a nested project with a lockfile", "a/package.json a/b/package.json a/b/yarn.lock", "a/b/main.js", "a", "a/b"],
  ["a nested repository", "a/pnpm-workspace.yaml a/b/package.json a/b/.git", "a/b/main.js", "a", "a/b"],
  ["the project in which a tool runs", "a/package.json npx/package.json", "npx/node_modules/tool/cli.js", "a/src", "a"],
  ["the project below a stray manifest at home", "package.json package-lock.json a/package.json", "a/main.js", "", "a"],
  ["the working directory without a project", "a/main.js", "a/main.js", "b", "b"],
] as const)
  test(`the default store is in ${title}`, () => {
    const home = createTree(Object.fromEntries(files.split(" ").map((name) => [name, "{}"])));
    const found = defaultDataDir({ script: path.join(home, script), cwd: path.join(home, cwd), home });
    assert.equal(found, path.join(home, expected, ".d-engine-data"));
  });
