/** Runs scripts/test.ts on a small project whose tests pass, fail, crash and hang. */
import assert from "node:assert/strict";
import { cpSync, readFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { until } from "../../src/host/test/until.ts";
import { write } from "../support/toolchain.ts";
import { repoUrl, repoPath } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { NO_POSIX_SHELL } from "../support/platform.ts";

const options = { skip: NO_POSIX_SHELL, timeout: 120_000 };

/** `files` maps the stem of each test file to its code. */
function createProject(files: Readonly<Record<string, string>>): string {
  const directory = temporaryDirectory();
  cpSync(repoPath("scripts"), path.join(directory, "scripts"), { recursive: true });
  write(directory, {
    "package.json": JSON.stringify({ type: "module", scripts: { test: "node run.mjs" } }),
    "run.mjs": `import { test } from "./scripts/test.ts"; 
      const args = process.argv.slice(2);
      process.exitCode = await test(args[0] === "--tier" ? args.splice(0, 2)[1].split(",") : ["quick"], args);`,
  });
  for (const [name, code] of Object.entries(files))
    write(directory, { [`src/${name}.test.ts`]: `import { test } from "node:test"; ${code}` });
  return directory;
}

async function shell(context: TestContext, cwd: string, command: string): Promise<{ status: number | string; output: string }> {
  const program = new CliProcess(context, ["-c", command], { command: ["sh"], cwd });
  return { status: await program.exited, output: program.stdout };
}

test("each file runs in exactly one tier", options, async (context) => {
  const names = [
    "a",
    "simulation.b",
    "c.integration",
    "d.serial.integration",
    "e.simulation",
    "f.interop",
    "g.chaos",
    "h.property",
  ];
  const cwd = createProject(Object.fromEntries(names.map((name) => [name, `test("in ${name}", () => {});`])));
  const ran: string[][] = [];
  for (const tier of ["quick", "integration", "simulation", "interop", "chaos", "property"]) {
    const { output } = await shell(context, cwd, `node run.mjs --tier ${tier} --verbose --no-install`);
    ran.push([...output.matchAll(/✔ in (\S+)/g)].map(([, name]) => name!).toSorted());
  }
  assert.deepEqual(ran, [names.slice(0, 2), names.slice(2, 4), ...names.slice(4).map((name) => [name])]);
});

test("a failure prints a command that reruns only that test", options, async (context) => {
  const cwd = createProject({
    "a.simulation":
      `test("passes", () => {}); test("it's (nested)", (t) => t.test("inner", ` +
      '() => { throw new Error("the reason", { cause: "its cause" }); }));',
  });
  const first = await shell(context, cwd, "npm test -- --tier simulation");
  assert.equal(first.status, 1);
  assert.match(first.output, /inner\nError: the reason[^]*its cause[^]*\n1 passed, 1 failed\n$/);
  const rerun = await shell(context, cwd, /Run: (.*)/.exec(first.output)![1]!);
  assert.match(rerun.output, /the reason[^]*\n0 passed, 1 failed\n$/);
  assert.doesNotMatch(rerun.output, /Skipped/);
});

test("a file fails if it crashes, exits early or has no test, and so does a filter without a match", options, async (context) => {
  const cwd = createProject({
    crashes: 'test("t", () => process.kill(process.pid, "SIGKILL"));',
    empty: "",
    exits:
      'test("a", () => new Promise((resolve) => setTimeout(resolve, 200))); ' +
      'test("b", () => new Promise(() => setTimeout(process.exit, 200, 0)));',
    "throws-late": 'test("t", () => void setTimeout(() => { throw new Error("too late"); }, 100));',
  });
  const { status, output } = await shell(context, cwd, "npm test");
  assert.equal(status, 1);
  for (const name of ["crashes", "empty", "exits", "throws-late"]) assert.match(output, new RegExp(`Failed: src/${name}\\.`));
  assert.match(output, /too late/);
  assert.equal((await shell(context, cwd, "npm test -- nothing")).status, 1);
});

test("a skipped test fails unless it states its reason", options, async (context) => {
  const cwd = createProject({
    a:
      'test("a", { skip: "no printer" }); test("b", { skip: true }); ' +
      'test("c", (t) => t.skip()); test("d", { skip: false }, () => {});',
  });
  const { output } = await shell(context, cwd, "node run.mjs --tier quick");
  assert.match(output, /without a reason[^]*Skipped 1 in src\/a\.test\.ts: no printer\n[^]*\n1 passed, 2 failed\n$/);
});

test("the quick files of a directory share a process, and each failure names its own file", options, async (context) => {
  const cwd = createProject({
    "x/a": 'test("sets", () => void (globalThis.mark = 1));',
    "x/b": 'await new Promise(setImmediate); test("sees", () => void mark); test("fails", () => { throw new Error("no"); });',
    "x/empty": "",
    "x/unloadable": 'throw new Error("cannot load");',
    "y/a": 'test("is isolated", () => { if (globalThis.mark) throw new Error("shared"); });',
    "y/late": 'test("t", () => void setTimeout(() => { throw new Error("too late"); }, 100));',
  });
  const { output } = await shell(context, cwd, "node run.mjs --tier quick");
  assert.deepEqual([...output.matchAll(/Run: npm test -- src\/(.*)/g)].map(([, rest]) => rest!).toSorted(), [
    "x/b.test.ts --name 'fails'",
    "x/empty.test.ts",
    "x/unloadable.test.ts",
    "y/",
    "y/late.test.ts",
  ]);
  assert.match(output, /\n4 passed, 5 failed\n$/);
});

test("Ctrl-C leaves no process behind", options, async (context) => {
  const cwd = createProject({
    hangs: `import { writeFileSync } from "node:fs"; writeFileSync("pid", String(process.pid));
      test("t", () => new Promise((resolve) => setTimeout(resolve, 100_000)));`,
  });
  const interrupted = new CliProcess(context, ["run.mjs"], { command: [process.execPath], cwd });
  const pid = (): number => Number(readFileSync(path.join(cwd, "pid"), { encoding: "utf8", flag: "a+" }));
  await until(() => pid() > 0, 60_000);
  interrupted.child.kill("SIGINT");
  assert.equal(await interrupted.exited, 130);
  await until(async () => !/^[^Z]/.test((await shell(context, cwd, `ps -o stat= -p ${pid()}`)).output), 60_000);
});

const PASSES = 'test("t", () => {});';

test("the merge check runs every file that is not listed, and fails for a test that does not run", options, async (context) => {
  const cwd = createProject({
    "empty.chaos": "",
    "listed.property": 'test("t", () => { throw new Error("ran"); });',
    "never-starts.integration": `await new Promise(() => {}); ${PASSES}`,
    "passes.simulation": PASSES,
    "skipped.interop": `test("needs a peer", { skip: "no printer" }); ${PASSES}`,
    "skipped-suite.interop": `import { describe } from "node:test"; describe("all", { skip: "no printer" }, () => { ${PASSES} });`,
    "todo.property": 'test("later", { todo: "not written" });',
  });
  write(cwd, { ".ci/peers": "", ".ci/nightly-only": "# A reason.\nsrc/listed.property.test.ts\n" });
  const { status, output } = await shell(
    context,
    cwd,
    "node run.mjs --tier integration,chaos,interop,simulation,property --merge-check",
  );
  const failed = [...output.matchAll(/^Failed: src\/([\w-]+)/gm)].map(([, name]) => name!);
  assert.deepEqual(failed.toSorted(), ["empty", "never-starts", "skipped", "skipped-suite", "todo"]);
  assert.match(output, /it was skipped: no printer[^]*\n2 passed, 5 failed\n$/);
  assert.equal(status, 1);
});

test("--depth and --seeds choose what a test runs, and the command that reruns it repeats them", options, async (context) => {
  const cwd = createProject({
    "a.property": `import { scaled, seeds } from "${repoUrl("test/support/depth.ts").href}";
      test("t", () => { throw new Error(JSON.stringify([scaled(10), seeds(2), seeds([7, 2])])); });`,
  });
  const run = async (flags: string): Promise<string> =>
    (await shell(context, cwd, `node run.mjs --tier property ${flags}`)).output;
  const chosen = (output: string): unknown => JSON.parse(/Error: (.*)/.exec(output)![1]!);
  assert.deepEqual(chosen(await run("--depth 1")), [10, [1, 2], [7, 2]]);
  assert.deepEqual(chosen(await run("")), [20, [1, 2, 3, 4], [7, 2, 1, 3]]);
  const output = await run("--depth 3 --seeds 8-9");
  assert.deepEqual(chosen(output), [30, [8, 9], [8, 9]]);
  assert.match(output, /Run: npm test -- --tier property src\/a\.property\.test\.ts --name 't' --depth 3 --seeds 8-9\n/);
  for (const flags of ["--depth 0", "--depth deep", "--seeds 9-8", "--seeds x"])
    assert.equal((await shell(context, cwd, `node run.mjs --tier property ${flags}`)).status, 2, flags);
});

test("a serial file runs beside no file that uses real time", options, async (context) => {
  const logs = (name: string): string => `import { appendFileSync } from "node:fs";
    test("t", async () => {
      appendFileSync("log", "${name} starts,");
      await new Promise((resolve) => setTimeout(resolve, 300));
      appendFileSync("log", "${name} ends,");
    });`;
  const cwd = createProject({ "a.serial.integration": logs("a"), "b.serial.chaos": logs("b"), "c.interop": logs("c") });
  await shell(context, cwd, "node run.mjs --tier integration,chaos,interop --no-install");
  assert.equal(readFileSync(path.join(cwd, "log"), "utf8"), "c starts,c ends,a starts,a ends,b starts,b ends,");
});

test("a process that is still writing to a temporary directory fails neither its file nor the run", options, async (context) => {
  // Like a browser's helper processes, the writer is outside the file's process group and outlives it.
  const writer = `const { existsSync, writeFileSync } = require("node:fs");
    const end = Date.now() + 60_000;
    for (let i = 0; Date.now() < end && !existsSync(process.argv[1] + "/stop"); i++) {
      writeFileSync(String(i % 1000), "");
      if (i === 0) console.log("writing");
    }`;
  const cwd = createProject({
    a: `import { spawn } from "node:child_process";
      import { once } from "node:events";
      import { setTimeout } from "node:timers/promises";
      import { temporaryDirectory } from "${repoUrl("test/support/temporary-directory.ts").href}";
      test("t", async () => {
        const options = { cwd: temporaryDirectory(), detached: true, stdio: ["ignore", "pipe", "ignore"] };
        const child = spawn(process.execPath, ["-e", ${JSON.stringify(writer)}, process.cwd()], options);
        await once(child.stdout, "data");
        await setTimeout(300);
        child.stdout.destroy();
        child.unref();
      });`,
  });
  const { status, output } = await shell(context, cwd, "node run.mjs --tier quick");
  write(cwd, { stop: "" });
  assert.match(output, /\n1 passed, 0 failed\n$/);
  assert.equal(status, 0);
});

test("a platform's result is found even if its emulator prints more afterward", async () => {
  const { run } = (await import(pathToFileURL(repoPath("scripts/platforms.ts")).href)) as {
    readonly run: (platform: string, command: readonly string[]) => Promise<{ readonly result?: readonly string[] }>;
  };
  const resultOf = async (output: string): Promise<string | undefined> =>
    (await run("host", [process.execPath, "-p", JSON.stringify(output)])).result?.[0];
  assert.equal(await resultOf("2 passed, 1 failed\n0x1:1: Event manual=1"), "2 passed, 1 failed");
  assert.equal(await resultOf("a.test.ts (2 passed, 0 failed)"), undefined);
});
