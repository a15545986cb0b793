/**
 * Builds Next.js applications with its own bundler and with webpack, and runs them as in a
 * container image, with only the files that Next.js traced.
 */
import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { cpSync, rmSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { freePorts } from "../../src/host/node-free-ports.ts";
import { install, run, write } from "../support/toolchain.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const ROUTE = `
import { Engine } from "d-engine";
export const dynamic = "force-dynamic";
let engine;
export async function GET() {
  engine ??= Engine.open({ dataDir: process.env.DATA });
  await (await engine).put("a", "served");
  return new Response((await (await engine).get("a")).text());
}
`;

/** Starts the built application and polls its route until it responds. */
async function fetchFromApp(directory: string): Promise<string> {
  const [port = 0] = await freePorts(1);
  const env = { ...process.env, PORT: String(port), HOSTNAME: "127.0.0.1", DATA: path.join(temporaryDirectory(), "data") };
  const server = spawn(process.execPath, ["server.js"], { cwd: directory, env, stdio: ["ignore", "inherit", "inherit"] });
  const exited = once(server, "exit");
  try {
    for (let attempts = 0; attempts < 600 && server.exitCode === null; attempts++) {
      // oxlint-disable-next-line no-await-in-loop -- polling is sequential
      const response = await fetch(`http://127.0.0.1:${port}/api/value`).catch(() => undefined);
      if (response !== undefined) return await response.text();
      await sleep(100); // oxlint-disable-line no-await-in-loop -- the server is starting
    }
    return "no response";
  } finally {
    server.kill("SIGKILL");
    await exited;
  }
}

test(
  "a Next.js application starts the engine's threads, whether the engine is bundled or external",
  {
    timeout: 600_000,
  },
  async (t) => {
    const directory = install(["next@16.5.3", "react@19.3.1", "react-dom@19.3.1"]);
    if (directory === undefined) return t.skip("Next.js cannot be installed from npm here");
    write(directory, {
      "app/layout.js": "export default function Layout({ children }) { return <html><body>{children}</body></html>; }",
      "app/api/value/route.js": ROUTE,
    });
    for (const [name, flags, config] of [
      ["turbopack", [], {}],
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
      cpSync(path.join(directory, ".next/standalone"), standaloneDir, { recursive: true });
      assert.equal(await fetchFromApp(standaloneDir), "served", name); // oxlint-disable-line no-await-in-loop -- one build at a time
      rmSync(path.join(directory, ".next"), { recursive: true });
    }
  },
);
