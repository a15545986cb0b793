/** Starts the product as the Node.js before the one that it requires. */
import assert from "node:assert/strict";
import { readdirSync } from "node:fs";
import { test } from "node:test";
import { CLI, readText, repoPath, repoUrl } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { run } from "../support/toolchain.ts";

const { engines } = JSON.parse(readText("package.json")) as { readonly engines: { readonly node: string } };
const REQUIRED = Number(/^>=(\d+)$/.exec(engines.node)![1]);
const OLDER = `${REQUIRED - 1}.9.0`;
const MESSAGE = `d-engine requires Node.js ${REQUIRED} or later, but this is Node.js ${OLDER}`;
/** Such a Node.js may not strip types either. */
const AS_OLDER = [
  "--no-strip-types",
  `--import=data:text/javascript,Object.defineProperty(process.versions, "node", { value: "${OLDER}" })`,
];

for (const [name, args] of Object.entries({ "npm start": [repoPath("scripts/run.mjs"), "start"], "the CLI": [CLI, "serve"] })) {
  test(`on an older Node.js, ${name} prints one line and creates nothing`, () => {
    const directory = temporaryDirectory();
    assert.deepEqual(run(directory, process.execPath, [...AS_OLDER, ...args]), { status: 1, output: `${MESSAGE}.\n` });
    assert.deepEqual(readdirSync(directory), []);
  });
}

test("on an older Node.js, opening, connecting, restoring and recovering reject with UNSUPPORTED", () => {
  const directory = temporaryDirectory();
  const program = `
    const { Engine, connect } = await import(${JSON.stringify(repoUrl("dist/index.js"))});
    for (const start of [Engine.open, Engine.restore, Engine.recover, connect])
      await start({ dataDir: "data" }).catch(({ code, message }) => console.log(code, message));`;
  assert.deepEqual(run(directory, process.execPath, [...AS_OLDER, "--input-type=module", "--eval", program]), {
    status: 0,
    output: `UNSUPPORTED ${MESSAGE}\n`.repeat(4),
  });
  assert.deepEqual(readdirSync(directory), []);
});
