/**
 * Runs the introductory examples on free ports without installing anything. The fresh-clone test in the
 * interop tier runs their commands exactly as written.
 */
import assert from "node:assert/strict";
import { readdirSync, statSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { pathToFileURL } from "node:url";
import { CliProcess, startServer } from "../../src/cli/test/processes.ts";
import { VERSION } from "../../src/version.ts";
import { DOCUMENTS, extractBlocks, createApplication, runBlocks } from "./documents.ts";
import { COMMANDS, RedisTutorial } from "./walkthrough.ts";
import { readText, repoPath } from "../support/paths.ts";

const options = { timeout: 280_000 };

const runnable = extractBlocks("README.md").filter(({ isRunnable }) => isRunnable);

test("the README has the two commands of a fresh clone and code to run", () => {
  const readme = readText("README.md");
  assert.match(readme, /^npm start\b.*\nnpm test\b/m);
  assert.ok(runnable.length > 0);
});

test("the code in README.md runs", options, (context) => runBlocks(context, runnable));

test("the tutorial's replicas share sessions, a limit and jobs, and one survives the other's crash", options, async (context) => {
  const cwd = createApplication();
  const tutorial = await RedisTutorial.create(context, cwd, pathToFileURL(path.join(cwd, "bucket")).href);
  await tutorial.crashOneOfTwo();
});

test("the server page's commands print the documented output when run in order on a new server", options, async (context) => {
  const documented = COMMANDS.filter(({ command, output }) => output !== undefined && !command.startsWith("node"));
  assert.ok(documented.some(({ command }) => command.startsWith("d-engine put")));
  const { address } = await startServer(context);
  for (const { command, output = "" } of documented) {
    const [program, ...args] = command.split(" ");
    if (program === "curl") {
      const response = await fetch(args.at(-1)!.replace("127.0.0.1:2379", address));
      assert.equal((await response.text()).trimEnd(), output.trimEnd(), command);
      continue;
    }
    assert.equal(program, "d-engine", "this test can only run d-engine");
    const cli = new CliProcess(context, args, { environment: { D_ENGINE_ENDPOINTS: address } });
    assert.equal(await cli.exited, 0, `${command}: ${cli.stderr}`);
    assert.equal(cli.stdout, output, command);
  }
});

/** Matches a package manager's command that names the package, as opposed to a path to its file. */
const FETCH_BY_NAME =
  /\b(?:npx|bunx|pnpx|(?:npm|pnpm|yarn|bun)(?: global)? (?:i|install|add|exec|dlx|x))(?: +-\S+)* +d-engine(?![\w.-])|\bnpm:d-engine\b/;

test("no document, example or deployment file fetches the unpublished package from a registry, or names another version", () => {
  const commands = [
    "npm install d-engine",
    "npx d-engine dev",
    "npm i -g d-engine@1",
    "yarn global add d-engine",
    "deno add npm:d-engine",
  ];
  for (const command of commands) assert.match(command, FETCH_BY_NAME);
  const others = ["deploy", "examples", "site/src/pages"]
    .flatMap((directory) =>
      readdirSync(repoPath(directory), { recursive: true, encoding: "utf8" }).map((name) => repoPath(`${directory}/${name}`)),
    )
    .filter((file) => statSync(file).isFile());
  for (const file of [...DOCUMENTS, ...others]) {
    const text = readText(file);
    assert.equal(FETCH_BY_NAME.exec(text)?.[0], undefined, file);
    for (const [, tarball, image] of text.matchAll(/d-engine-(\d\S*)\.tgz|image: \S*d-engine\S*:(\d\S*)/g))
      assert.equal(tarball ?? image, VERSION, file);
  }
  assert.equal(/^## (\S+)/m.exec(readText("CHANGELOG.md"))?.[1], VERSION);
});
