/** webpack's minifier takes minutes on this package, so the integration tier builds without it. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { APPLICATION, BUNDLED_OUTPUT, WEBPACK } from "../support/bundled-application.ts";
import { install, runNode, write } from "../support/toolchain.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("an application minified by webpack starts the engine's threads", { timeout: 900_000 }, (t) => {
  const directory = install([WEBPACK]);
  if (directory === undefined) return t.skip("webpack cannot be installed from npm here");
  // Put the bundle in a separate directory so that it cannot resolve anything from node_modules.
  const isolatedDir = temporaryDirectory();
  write(directory, {
    "application.js": APPLICATION,
    "webpack.mjs": `
      import webpack from "webpack";
      const output = { path: process.argv[2], filename: "application.cjs" };
      webpack({ mode: "production", target: "node", entry: "./application.js", output }, (error, stats) => {
        if (error === null && !stats.hasErrors()) return;
        console.error(error ?? stats.toString({ all: false, errors: true }));
        process.exitCode = 1;
      });`,
  });
  runNode(directory, "webpack.mjs", isolatedDir);
  assert.equal(runNode(isolatedDir, "application.cjs"), BUNDLED_OUTPUT);
});
