/**
 * Follows docs/server.md#grpc in Go and in Python. The peers go-recipes and py-recipes stand in for its commands that
 * download something.
 */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { copyFileSync, readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { promisify } from "node:util";
import { startServed } from "../../src/server/test/wire.ts";
import { readText, repoPath } from "../support/paths.ts";
import { createApplication } from "./documents.ts";

const { GO_RECIPES: go, PYTHON_RECIPES: python, GO_RECIPES_GOPATH, GO_RECIPES_GOCACHE, GO_RECIPES_GOFLAGS } = process.env;
const options = {
  skip: (go === undefined || python === undefined) && "GO_RECIPES or PYTHON_RECIPES is not set",
  timeout: 240_000,
};

const SECTIONS = readText("docs/server.md").split(/^###? /m);
const DOWNLOADS = /^(?:go (?:mod|get|install)|pip install) /;

/** Saves the files and runs the commands of one language's section, and compares their output. */
async function follow(context: TestContext, language: string, cwd: string): Promise<void> {
  const { address } = await startServed(context);
  const text = SECTIONS.filter((section) => ["Before you start", language].includes(section.split("\n")[0]!)).join("");
  const env = {
    ...process.env,
    PATH: [path.dirname(go!), path.dirname(python!), process.env["PATH"]].join(path.delimiter),
    GOPATH: GO_RECIPES_GOPATH,
    GOCACHE: GO_RECIPES_GOCACHE,
    GOFLAGS: GO_RECIPES_GOFLAGS,
    GOPROXY: "off",
  };
  // If its standard input is a socket, as it is here, a top-level bash reads ~/.bashrc, which may reset the PATH.
  const run = async (script: string): Promise<string> =>
    (await promisify(execFile)("bash", ["--norc", "-ec", script], { cwd, env, signal: context.signal })).stdout;
  let outputs = 0;
  for (const [, file, kind, code = ""] of text.matchAll(/(?:Save this as `(.+)`:\n\n)?^```(\w+)\n([^]*?)^```$/gm)) {
    if (file !== undefined) writeFileSync(path.join(cwd, file), code.replace("127.0.0.1:2379", address));
    else if (kind === "console") {
      const [command = "", ...expected] = code.split("\n");
      assert.equal(await run(command.slice("$ ".length)), expected.join("\n"));
      outputs++;
    } else if (!DOWNLOADS.test(code)) await run(code);
  }
  assert.equal(outputs, 1);
}

void test("a Go program reads at each consistency level through generated stubs", options, async (context) => {
  const cwd = createApplication();
  const module = "test/interop/peers/go-recipes";
  writeFileSync(path.join(cwd, "go.mod"), readText(`${module}/go.mod`).replace("go-recipes", "example.com/app"));
  copyFileSync(repoPath(`${module}/go.sum`), path.join(cwd, "go.sum"));
  await follow(context, "Go", cwd);
});

void test("a Python program reads at each consistency level through generated stubs", options, (context) =>
  follow(context, "Python", createApplication()),
);

void test("every .proto file names its Go package", () => {
  for (const file of readdirSync(repoPath("src/wire/proto")))
    assert.match(readText(`src/wire/proto/${file}`), /^option go_package = "/m, file);
});
