/** Checks the package's entry points. api-report.txt lists what they export. */
import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { join } from "node:path";
import { test } from "node:test";
import * as usage from "./api-usage.ts";
import { ROOT, readText } from "../support/paths.ts";

const REPORT = readText("test/package/api-report.txt");
const ENTRY_POINTS = Array.from(REPORT.matchAll(/^entry point "\.(.*)" exports((?:\n .+)+)/gm), ([, path, names]) => ({
  name: `d-engine${path}`,
  exports: names!.trim().split(/\s+/),
}));

test("each entry point exports exactly the values that its types declare", async () => {
  assert.ok(ENTRY_POINTS.length > 10);
  for (const { name, exports } of ENTRY_POINTS) {
    const values = exports.filter((each) => new RegExp(`^(const|function|class) ${each}\\b`, "m").test(REPORT));
    // The client re-exports only the type of Engine.
    const expected = values.filter((value) => name !== "d-engine/client" || value !== "Engine");
    assert.deepEqual(Object.keys((await import(name)) as object).toSorted(), expected.toSorted(), name);
  }
});

test("the build compiles the file that uses the whole API", () => {
  for (const [name, call] of Object.entries(usage)) assert.equal(typeof call, "function", name);
  assert.ok(Object.keys(usage).length >= 10);
});

test("the package has exactly these entry points", () => {
  const manifest = JSON.parse(readFileSync(join(ROOT, "package.json"), "utf8")) as {
    readonly exports: Record<string, string | Record<string, string>>;
  };
  assert.deepEqual(Object.keys(manifest.exports), [
    ".",
    "./client",
    "./storage",
    "./server",
    "./dashboard",
    "./testing",
    "./bullmq",
    "./express-rate-limit",
    "./express-session",
    "./fastify",
    "./fastify-rate-limit",
    "./fastify-session",
    "./keyv",
    "./nestjs",
    "./nestjs-throttler",
    "./node-cron",
    "./postgres",
    "./rate-limiter-flexible",
    "./socket.io",
    "./worker",
    "./disk-worker",
    "./package.json",
  ]);
  const files = (target: string | Record<string, string | Record<string, string>>): readonly string[] =>
    typeof target === "string" ? [target] : Object.values(target).flatMap(files);
  assert.deepEqual(
    files(manifest.exports).filter((file) => !existsSync(join(ROOT, file))),
    [],
  );
});

test("every options type is tested with all options undefined", () => {
  const tested = readText("test/integration/undefined-options.integration.test.ts");
  const types = ENTRY_POINTS.flatMap((entry) => entry.exports.filter((name) => name.endsWith("Options")));
  assert.deepEqual(
    types.filter((name) => !new RegExp(` Undefined<${name}[<>]`).test(tested)),
    [],
  );
});

test("every method of an engine and every option of Engine.open has a doc comment for the reference", () => {
  for (const [file, ...declarations] of [
    ["src/client/primitives.ts", "Primitives"],
    ["src/features/api.ts", "Features"],
    ["src/engine/engine.ts", "Engine"],
    ["src/options/engine-options.ts", "EngineOptions", "LimitOptions", "PeerOptions", "HistoryOptions"],
  ] as const) {
    const text = readText(file);
    for (const declaration of declarations) {
      const [body = ""] = text.slice(text.indexOf(`export interface ${declaration} `)).split("\n}");
      const members = [...body.matchAll(/(\*\/)?\n {2}(?:readonly )?(\w+)[?(:<]/g)];
      assert.ok(members.length > 3, declaration);
      // One comment suffices for all overloads.
      const documented = new Set(members.filter(([, comment]) => comment !== undefined).map((match) => match[2]));
      for (const [, , name] of members) assert.ok(documented.has(name), `${declaration}.${name}`);
    }
  }
});
