/**
 * Tests the package as users receive it: packed, installed without scripts, imported, bundled, and
 * run in an application with instrumentation agents and module loaders.
 */
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { cpSync, mkdirSync, mkdtempSync, readFileSync, readdirSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import path from "node:path";
import { after, before, test } from "node:test";
import { pathToFileURL } from "node:url";
import { build, type BuildOptions } from "esbuild";
import { VERSION } from "../../src/version.ts";
import { ROOT, readText } from "../support/paths.ts";

/**
 * Opens an engine with `options`, writes, reads from its own directory, closes, and prints
 * "works".
 */
const application = (options: string): string => `
import { Engine } from "d-engine";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

async function main() {
  const dataDir = mkdtempSync(join(tmpdir(), "d-engine-application-"));
  try {
    const engine = await Engine.open({ dataDir, ...(${options}) });
    await engine.put("a", "1");
    const first = await engine.get("a");
    await engine.close();
    const again = await Engine.open({ dataDir, ...(${options}) });
    const second = await again.get("a");
    await again.close();
    if (first.text() !== "1" || second.text() !== "1") throw new Error("the value is another");
    console.log("works");
  } finally {
    rmSync(dataDir, { recursive: true, force: true });
  }
}
main();
`;

let directory = "";

function run(
  command: string,
  args: readonly string[],
  options: { readonly cwd: string; readonly env?: Readonly<Record<string, string>> },
): string {
  const { status, stdout, stderr, error } = spawnSync(command, args, {
    ...options,
    env: { ...process.env, ...options.env },
    encoding: "utf8",
    timeout: 300_000,
  });
  assert.equal(
    status,
    0,
    `${command} ${args.join(" ")} exited with status ${status}\n` +
      `${stdout}\n${stderr}\n${error === undefined ? "" : String(error)}`,
  );
  return stdout;
}

const runNode = (file: string, env?: Readonly<Record<string, string>>): string =>
  run(process.execPath, [file], { cwd: directory, ...(env === undefined ? {} : { env }) });

interface Tarball {
  readonly name: string;
  readonly version: string;
  readonly filename: string;
  readonly unpackedSize: number;
}

/**
 * Packs directories into tarballs, so that `npm ci` in a user's project needs neither a registry
 * nor a cache.
 */
function pack(paths: readonly string[]): readonly Tarball[] {
  return JSON.parse(
    run("npm", ["pack", "--json", "--ignore-scripts", "--pack-destination", directory, ...paths], { cwd: ROOT }),
  ) as Tarball[];
}

type LockfilePackages = Readonly<Record<string, { readonly dev?: boolean; readonly dependencies?: object }>>;

/** Take d-engine's dependencies from the repository's lockfile. */
const { packages: locked } = JSON.parse(readText("package-lock.json")) as {
  readonly packages: LockfilePackages;
};
const runtime = Object.keys(locked).filter((packagePath) => packagePath !== "" && locked[packagePath]?.dev !== true);

let unpackedBytes: number;

before(() => {
  directory = mkdtempSync(path.join(tmpdir(), "d-engine-package-"));
  const [self, ...others] = [...pack(["."]), ...pack(runtime.map((packagePath) => `./${packagePath}`))];
  assert.ok(self !== undefined && others.length === runtime.length);
  unpackedBytes = self.unpackedSize;
  const manifest = {
    name: "application",
    version: "1.0.0",
    private: true,
    type: "module",
    dependencies: { "d-engine": `file:${self.filename}` },
  };
  writeFileSync(path.join(directory, "package.json"), JSON.stringify(manifest));
  const { dependencies, bin } = JSON.parse(readFileSync(path.join(ROOT, "package.json"), "utf8")) as Readonly<
    Record<string, object>
  >;
  const packages = {
    "": manifest,
    "node_modules/d-engine": { version: self.version, resolved: `file:${self.filename}`, dependencies, bin },
    ...Object.fromEntries(
      others.map(({ name, version, filename }) => [
        `node_modules/${name}`,
        { ...locked[`node_modules/${name}`], version, resolved: `file:${filename}`, integrity: undefined },
      ]),
    ),
  };
  writeFileSync(
    path.join(directory, "package-lock.json"),
    JSON.stringify({ name: "application", version: "1.0.0", lockfileVersion: 3, requires: true, packages }),
  );
  run("npm", ["ci", "--ignore-scripts", "--no-audit", "--no-fund", "--offline"], { cwd: directory });
});

after(() => rmSync(directory, { recursive: true, force: true }));

/** @guarantee host-isolation */
test("npm ci --ignore-scripts installs a working engine and everything that the server and CLI need", () => {
  writeFileSync(path.join(directory, "application.js"), application("{}"));
  assert.equal(runNode("application.js"), "works\n");
  const installed = Object.keys(
    (JSON.parse(readFileSync(path.join(directory, "node_modules/.package-lock.json"), "utf8")) as { packages: LockfilePackages })
      .packages,
  );
  assert.deepEqual(installed.toSorted(), ["node_modules/d-engine", ...runtime].toSorted());
});

test("the published package contains the library, types and documentation, but no tests, native code or install script", () => {
  const installed = path.join(directory, "node_modules/d-engine");
  const files = readdirSync(installed, { recursive: true, encoding: "utf8" });
  assert.deepEqual(
    files.filter((file) => /\.test\.|^(?:build|test|bench)\b|\.node$|binding\.gyp|tsbuildinfo/.test(file)),
    [],
  );
  for (const file of [
    "LICENSE",
    "README.md",
    "CHANGELOG.md",
    "SECURITY.md",
    "dist/index.js",
    "dist/types/index.d.mts",
    "docs/reference/errors.md",
    "examples/README.md",
    "examples/coordination/election.ts",
    "examples/coordination/n1.env",
  ])
    assert.ok(files.includes(file), `${file} is published`);
  const manifest = JSON.parse(readFileSync(path.join(installed, "package.json"), "utf8")) as {
    readonly dependencies?: object;
    readonly scripts?: Readonly<Record<string, string>>;
  };
  assert.deepEqual(Object.keys(manifest.dependencies ?? {}), ["aws4fetch", "croner", "jose", "smol-toml", "sonic-boom", "ws"]);
  assert.deepEqual(
    Object.keys(manifest.scripts ?? {}).filter((name) => /^(pre|post)?(install|prepare)/.test(name)),
    [],
  );
});

/** @guarantee host-isolation */
test("the package unpacks to at most 10 MB", () => {
  assert.ok(unpackedBytes <= 10_000_000, `${unpackedBytes} bytes`);
});

test("the engine loads no dependencies", () => {
  const loadLog = path.join(directory, "seen.txt");
  const hooks =
    'import { appendFileSync } from "node:fs"; export async function load(url, context, next) { if ' +
    `(url.includes("/node_modules/")) appendFileSync(${JSON.stringify(loadLog)}, url + "\\n"); return next(url, context); }`;
  writeFileSync(path.join(directory, "hooks.mjs"), hooks);
  writeFileSync(
    path.join(directory, "register.mjs"),
    `import { register } from "node:module"; register("./hooks.mjs", import.meta.url);`,
  );
  run(process.execPath, ["--import", path.join(directory, "register.mjs"), "application.js"], { cwd: directory });
  const names = readFileSync(loadLog, "utf8")
    .trim()
    .split("\n")
    .map((url) => /.*\/node_modules\/((?:@[^/]+\/)?[^/]+)/.exec(url)?.[1]);
  assert.deepEqual([...new Set(names)], ["d-engine"]);
});

test("the CLI is installed, runs, and finds its dependencies", () => {
  const program = path.join(directory, "node_modules/.bin/d-engine");
  assert.match(run(program, ["--version"], { cwd: directory }), /^etcd Version: 3\.\d+\.\d+\nd-engine: \d/);
  // The configuration parsers are installed too.
  writeFileSync(path.join(directory, "d-engine.toml"), 'name = "n1"\n');
  assert.match(
    run(program, ["config", "print", "--config-file", "d-engine.toml"], { cwd: directory }),
    /^name: n1 # d-engine.toml$/m,
  );
  assert.match(run("npx", ["--offline", "d-engine", "config", "check"], { cwd: directory }), /^ok$/m);
});

test("the installed CLI has the packages that are bundled into it", () => {
  const cli = (...args: string[]): string => run(path.join(directory, "node_modules/.bin/d-engine"), args, { cwd: directory });
  writeFileSync(path.join(directory, "d-engine.yml"), "name: n2\n");
  assert.match(cli("config", "print", "--config-file", "d-engine.yml"), /^name: n2 # d-engine.yml$/m);
  // This issues a certificate.
  assert.match(cli("config", "check", "--auto-tls", "--listen-client-urls", "https://127.0.0.1:0"), /^ok$/m);
  writeFileSync(
    path.join(directory, "lazy.cjs"),
    `const load = require("./node_modules/d-engine/dist/load-package.cjs");
    const { stdout } = load("cross-spawn").spawnSync(process.execPath, ["--print", "6 * 7"]);
    new (load("sonic-boom"))({ fd: 1, sync: true }).write(String(stdout));`,
  );
  assert.equal(runNode("lazy.cjs"), "42\n");
});

async function bundle(
  name: string,
  options: string,
  settings: BuildOptions & { readonly format: "esm" | "cjs" },
): Promise<string> {
  const source = path.join(directory, `${name}.src.js`);
  writeFileSync(source, application(options));
  const outfile = path.join(directory, name, settings.format === "esm" ? "application.mjs" : "application.cjs");
  await build({
    entryPoints: [source],
    bundle: true,
    platform: "node",
    target: "node26",
    outfile,
    logLevel: "error",
    logOverride: { "empty-import-meta": "silent" },
    ...settings,
  });
  return outfile;
}

test("an application bundled by esbuild starts inline, as a module and as CommonJS", async () => {
  for (const format of ["esm", "cjs"] as const) {
    assert.equal(runNode(await bundle(`inline-${format}`, `{ thread: "inline" }`, { format })), "works\n");
  }
});

/** The documented workaround for bundlers that omit the worker files. */
function copyWorkerFiles(destination: string): void {
  const dist = path.join(directory, "node_modules/d-engine/dist");
  mkdirSync(destination, { recursive: true });
  for (const name of readdirSync(dist))
    if (name.endsWith("worker.mjs")) cpSync(path.join(dist, name), path.join(destination, name));
}

test("an application bundled by esbuild starts its threads from adjacent files or from workerUrl", async () => {
  for (const format of ["esm", "cjs"] as const) {
    const adjacent = await bundle(`beside-${format}`, "{}", { format });
    copyWorkerFiles(path.dirname(adjacent));
    assert.equal(runNode(adjacent), "works\n");
  }
  copyWorkerFiles(path.join(directory, "workers"));
  const moved = await bundle("moved", `{ workerUrl: new URL("../workers/worker.mjs", import.meta.url) }`, { format: "esm" });
  assert.equal(runNode(moved), "works\n");
});

test("an application bundled by esbuild backs up from an adjacent worker file", async () => {
  for (const format of ["esm", "cjs"] as const) {
    const bucket = path.join(directory, `bucket-${format}`);
    const options = JSON.stringify({ backup: { url: pathToFileURL(bucket).href }, closeTimeoutMs: 120_000 });
    const file = await bundle(`backup-${format}`, options, { format });
    copyWorkerFiles(path.dirname(file));
    assert.equal(runNode(file), "works\n");
    assert.match(readdirSync(bucket, { recursive: true }).join(), /_r2_/);
  }
});

test("a bundle with missing or mismatched worker files fails with an actionable error", async () => {
  const file = await bundle("without", "{}", { format: "esm" });
  const runExpectingFailure = (): string => {
    const { status, stderr } = spawnSync(process.execPath, [file], { encoding: "utf8", timeout: 300_000 });
    assert.equal(status, 1);
    assert.match(stderr, /code: 'INVALID_ARGUMENT'/);
    return stderr;
  };
  assert.match(
    runExpectingFailure(),
    /worker\.mjs not found.* appears to be bundled .*external: \["d-engine"\].*dist\/\*worker\.mjs/,
  );
  copyWorkerFiles(path.dirname(file));
  for (const name of ["disk-worker.mjs", "worker.mjs"]) {
    const workerFile = path.join(path.dirname(file), name);
    const text = readFileSync(workerFile, "utf8");
    const older = text.replaceAll(`"${VERSION}"`, '"0.0.1"');
    assert.notEqual(older, text);
    writeFileSync(workerFile, older);
    assert.match(runExpectingFailure(), /is from d-engine 0\.0\.1, but the application uses d-engine \d.*again on every build/);
  }
});

test("a server in a CommonJS bundle responds", async () => {
  const source = path.join(directory, "server.src.js");
  writeFileSync(
    source,
    `import { Engine } from "d-engine";
    import { serve } from "d-engine/server";
    (async () => {
      const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
      const server = await serve(engine, { listen: "127.0.0.1:0" });
      await engine.put("a", "served");
      console.log(await (await fetch("http://" + server.addresses[0] + "/kv/a")).text());
      await server.close();
      await engine.close();
    })();`,
  );
  const outfile = path.join(directory, "server.cjs");
  await build({ entryPoints: [source], bundle: true, platform: "node", format: "cjs", outfile, logLevel: "error" });
  assert.equal(runNode(outfile), "served\n");
});

test("require() returns the same exports as import", () => {
  writeFileSync(
    path.join(directory, "required.cjs"),
    `const { Engine } = require("d-engine");
    const { serve } = require("d-engine/server");
    Promise.all([import("d-engine"), import("d-engine/server")]).then(([engine, server]) =>
      console.log(engine.Engine === Engine && server.serve === serve));`,
  );
  assert.equal(runNode("required.cjs"), "true\n");
});

test("a custom store that imports the package itself works in the disk thread", () => {
  writeFileSync(
    path.join(directory, "store.js"),
    `import { openSegmentRecordStore } from "d-engine/storage";
    export default (path) => openSegmentRecordStore(path);`,
  );
  writeFileSync(
    path.join(directory, "stored.js"),
    application(`{ recordStore: { module: new URL("./store.js", import.meta.url) } }`),
  );
  assert.equal(runNode("stored.js"), "works\n");
});

/** @guarantee host-isolation */
test("the engine's threads load none of the application's agents and loaders", () => {
  const loaded = path.join(directory, "loaded.txt");
  writeFileSync(
    path.join(directory, "agent.mjs"),
    'import { appendFileSync } from "node:fs"; import { threadId } from "node:worker_threads"; ' +
      `appendFileSync(${JSON.stringify(loaded)}, threadId + "\\n");`,
  );
  const agent = `--import=${path.join(directory, "agent.mjs")}`;
  assert.equal(runNode("application.js", { NODE_OPTIONS: agent }), "works\n");
  assert.equal(readFileSync(loaded, "utf8"), "0\n", "only the main thread loads an agent from NODE_OPTIONS");
  rmSync(loaded);
  assert.equal(run(process.execPath, [agent, "application.js"], { cwd: directory }), "works\n");
  assert.equal(readFileSync(loaded, "utf8"), "0\n", "only the main thread loads an agent passed as an argument");
});
