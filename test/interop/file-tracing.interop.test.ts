/**
 * Builds applications with Next.js and Nitro, and runs them as in a container image, with only the traced files. Also runs one
 * under Yarn's Plug'n'Play, which has no node_modules.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, rmSync, existsSync, readdirSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { freePorts } from "../../src/host/network/node-free-ports.ts";
import { install, run, write, runNode } from "../support/toolchain.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { LAZY_FEATURE_PEERS, LAZY_FEATURES } from "../support/lazy-features.ts";

const ROUTE = `
import { useLazyFeatures } from "../../../features.mjs";
export const dynamic = "force-dynamic";
export async function GET() {
  return new Response(await useLazyFeatures(process.env.DATA));
}
`;

/** Starts the built application and polls its route until it responds. */
async function fetchFromApp(directory: string, main = "server.js"): Promise<string> {
  const [port = 0] = await freePorts(1);
  const env = {
    ...process.env,
    PORT: String(port),
    HOSTNAME: "127.0.0.1",
    HOST: "127.0.0.1",
    DATA: path.join(temporaryDirectory(), "data"),
  };
  const server = spawn(process.execPath, [main], { cwd: directory, env, stdio: ["ignore", "inherit", "inherit"] });
  const exited = once(server, "exit");
  try {
    for (let attempts = 0; attempts < 600 && server.exitCode === null; attempts++) {
      const response = await fetch(`http://127.0.0.1:${port}/api/value`).catch(() => undefined);
      if (response !== undefined) return await response.text();
      await sleep(100);
    }
    return "no response";
  } finally {
    server.kill("SIGKILL");
    await exited;
  }
}

/** The application would silently do without these. */
function assertTraced(directory: string): void {
  for (const file of ["d-engine/dist/server-thread.js", "@opentelemetry/api"])
    assert.ok(existsSync(path.join(directory, "node_modules", file)), `${file} in ${directory}`);
}

test(
  "a Next.js application starts the engine's threads, whether the engine is bundled or external",
  {
    timeout: 1_100_000,
  },
  async (t) => {
    const directory = install(["next@16.5.3", "react@19.3.1", "react-dom@19.3.1", ...LAZY_FEATURE_PEERS]);
    if (directory === undefined) return t.skip("Next.js cannot be installed from npm here");
    write(directory, {
      "app/layout.js": "export default function Layout({ children }) { return <html><body>{children}</body></html>; }",
      "app/api/value/route.js": ROUTE,
      "features.mjs": LAZY_FEATURES,
    });
    for (const [name, flags, config] of [
      ["turbopack", [], {}],
      ["turbopack-external", [], { serverExternalPackages: ["d-engine"] }],
      ["webpack", ["--webpack"], { serverExternalPackages: ["d-engine"] }],
    ] as const) {
      write(directory, { "next.config.mjs": `export default ${JSON.stringify({ ...config, output: "standalone" })};` });
      const built = run(directory, process.execPath, ["node_modules/next/dist/bin/next", "build", ...flags], {
        NEXT_TELEMETRY_DISABLED: "1",
      });
      assert.equal(built.status, 0, built.output);
      // Run the application standalone, as in a container image, with only the files that Next.js
      // traced.
      const standaloneDir = path.join(temporaryDirectory(), name);
      cpSync(path.join(directory, ".next/standalone"), standaloneDir, { recursive: true, verbatimSymlinks: true });
      if ("serverExternalPackages" in config) assertTraced(standaloneDir);
      assert.equal(await fetchFromApp(standaloneDir), "served", name);
      rmSync(path.join(directory, ".next"), { recursive: true });
    }
  },
);

for (const [nitro, settings] of Object.entries({ "nitropack@2.14.0": {}, "nitro@3.0.26123000": { traceDeps: ["d-engine"] } })) {
  test(`the output of ${nitro} has every file that the engine loads`, { timeout: 600_000 }, async (t) => {
    const directory = install([nitro, ...LAZY_FEATURE_PEERS]);
    if (directory === undefined) return t.skip("Nitro cannot be installed from npm here");
    const config = { compatibilityDate: "latest", handlers: [{ route: "/api/value", handler: "./value.mjs" }], ...settings };
    write(directory, {
      "nitro.config.mjs": `export default ${JSON.stringify(config)};`,
      "features.mjs": LAZY_FEATURES,
      "value.mjs": 'import { useLazyFeatures } from "./features.mjs"; export default () => useLazyFeatures(process.env.DATA);',
    });
    runNode(directory, "node_modules/.bin/nitro", "build");
    const output = temporaryDirectory();
    cpSync(path.join(directory, ".output/server"), output, { recursive: true, verbatimSymlinks: true });
    assert.equal(await fetchFromApp(output, "index.mjs"), "served");
    assertTraced(output);
  });
}

test("under Yarn's Plug'n'Play, all threads start, and a record store finds its dependencies", { timeout: 600_000 }, (t) => {
  const tools = install(["@yarnpkg/cli-dist@4.19.0"]);
  if (tools === undefined) return t.skip("Yarn cannot be installed from npm here");
  const directory = path.join(temporaryDirectory(), "an app");
  write(directory, {
    "package.json": "{}",
    "yarn.lock": "",
    "features.mjs": LAZY_FEATURES,
    "store.mjs": `import "@opentelemetry/api";
      export { openMemoryRecordStore as default } from "d-engine/storage";`,
    "app.mjs": `import { Engine } from "d-engine";
      import { useLazyFeatures } from "./features.mjs";
      await (await Engine.open({ dataDir: "custom", recordStore: { module: new URL("store.mjs", import.meta.url) } })).close();
      console.log(process.versions.pnp, await useLazyFeatures(process.cwd()));`,
  });
  const registry = run(tools, "npm", ["config", "get", "registry", "--loglevel=error"]).output.trim();
  const yarn = (...args: readonly string[]): string => {
    const { status, output } = run(directory, process.execPath, [path.join(tools, "node_modules/.bin/yarn"), ...args], {
      YARN_NPM_REGISTRY_SERVER: registry,
      YARN_GLOBAL_FOLDER: path.join(tools, "yarn"),
      YARN_ENABLE_TELEMETRY: "0",
    });
    assert.equal(status, 0, output);
    return output;
  };
  const tarball = readdirSync(tools).find((name) => name.endsWith(".tgz"))!;
  yarn("add", `d-engine@file:${path.join(tools, tarball)}`, ...LAZY_FEATURE_PEERS);
  assert.match(yarn("node", "app.mjs"), /^\d+ served$/m);
});
