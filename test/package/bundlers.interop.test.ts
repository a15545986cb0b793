/**
 * Bundles the package with webpack and Vite. package.integration.test.ts covers esbuild, and
 * file-tracing.interop.test.ts covers Next.js.
 */
import assert from "node:assert/strict";
import { cpSync, readdirSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { install, run, runNode, write } from "../support/toolchain.ts";
import { APPLICATION, BUNDLED_OUTPUT, EXPECTED_OUTPUT, WEBPACK } from "../support/bundled-application.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

/** The documented workaround for bundlers that omit the worker files. */
function copyWorkerFiles(directory: string, destination: string): void {
  const dist = path.join(directory, "node_modules/d-engine/dist");
  for (const name of readdirSync(dist))
    if (name.endsWith("worker.mjs")) cpSync(path.join(dist, name), path.join(destination, name));
}

test("applications built by webpack and by Vite start the engine's threads", { timeout: 600_000 }, (t) => {
  const directory = install([WEBPACK, "vite@8.4.6"]);
  if (directory === undefined) return t.skip("webpack and Vite cannot be installed from npm here");
  write(directory, {
    "application.js": APPLICATION,
    // A minimal configuration for a Node.js application.
    "webpack.mjs": `
      import webpack from "webpack";
      const common = { mode: "production", target: "node", entry: "./application.js" };
      const commonjs = { ...common, optimization: { minimize: false }, output: { path: process.cwd() + "/commonjs", filename: "application.cjs" } };
      const modules = {
        ...common,
        optimization: { minimize: false },
        experiments: { outputModule: true },
        output: { path: process.cwd() + "/modules", filename: "application.mjs", module: true },
      };
      const without = {
        ...common,
        externals: /^d-engine($|\\/)/,
        externalsType: "commonjs",
        output: { path: process.cwd() + "/without", filename: "application.cjs" },
      };
      webpack([commonjs, modules, without], (error, stats) => {
        if (error === null && !stats.hasErrors()) return;
        console.error(error ?? stats.toString({ all: false, errors: true }));
        process.exitCode = 1;
      });`,
    "vite.config.mjs":
      'export default { build: { ssr: "application.js", outDir: process.env.OUT }, ssr: JSON.parse(process.env.SSR) };',
  });
  runNode(directory, "webpack.mjs");
  assert.deepEqual(readdirSync(path.join(directory, "without")), ["application.cjs"]);
  assert.equal(runNode(directory, "without/application.cjs"), EXPECTED_OUTPUT);
  // Put the bundles in a separate directory so that they cannot resolve anything from node_modules.
  const isolatedDir = temporaryDirectory();
  for (const name of ["commonjs", "modules"])
    cpSync(path.join(directory, name), path.join(isolatedDir, name), { recursive: true });
  assert.equal(runNode(isolatedDir, "commonjs/application.cjs"), BUNDLED_OUTPUT);
  assert.equal(runNode(isolatedDir, "modules/application.mjs"), BUNDLED_OUTPUT);

  const build = (out: string, ssr: object): void => {
    const environment = { OUT: out, SSR: JSON.stringify(ssr) };
    const { status, output } = run(directory, process.execPath, ["node_modules/vite/bin/vite.js", "build"], environment);
    assert.equal(status, 0, output);
  };
  build("external", {});
  assert.equal(runNode(directory, "external/application.mjs"), EXPECTED_OUTPUT);
  build("excepted", { noExternal: true, external: ["d-engine"] });
  assert.equal(runNode(directory, "excepted/application.mjs"), EXPECTED_OUTPUT);
  build("whole", { noExternal: true });
  cpSync(path.join(directory, "whole"), path.join(isolatedDir, "whole"), { recursive: true });
  const { status, output } = run(isolatedDir, process.execPath, ["whole/application.mjs"]);
  assert.equal(status, 1);
  assert.match(output, /worker\.mjs not found.* appears to be bundled/);
  copyWorkerFiles(directory, path.join(isolatedDir, "whole"));
  assert.equal(runNode(isolatedDir, "whole/application.mjs"), BUNDLED_OUTPUT);
});
