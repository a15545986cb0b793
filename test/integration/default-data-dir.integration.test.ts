/** Where an engine without `dataDir` writes. test/interop/file-watchers.serial.interop.test.ts runs the tools that care. */
import assert from "node:assert/strict";
import { mkdirSync, readdirSync, renameSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { Engine } from "d-engine";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("the default directory is hidden and has no source file, and that of 1.0.0-rc.2 is still used", async (context) => {
  const previous = process.cwd();
  process.chdir(temporaryDirectory());
  context.after(() => process.chdir(previous));
  const messages: string[] = [];
  const use = async (action: (engine: Engine) => Promise<unknown>): Promise<void> => {
    await using engine = await Engine.open({ env: {}, log: ({ message }) => messages.push(message) });
    await action(engine);
  };
  const checkData = async (engine: Engine): Promise<void> => assert.equal((await engine.get("k"))?.text(), "1");
  await use(async (engine) => {
    await engine.put("k", "1");
    assert.deepEqual(readdirSync("."), [".d-engine-data"]);
    const extensions = readdirSync(".", { recursive: true, encoding: "utf8" }).map((name) => path.extname(name));
    assert.doesNotMatch(extensions.join(), /js|ts/);
  });
  renameSync(".d-engine-data", "d-engine-data");
  await use(checkData);
  assert.deepEqual(readdirSync("."), ["d-engine-data"]);
  assert.doesNotMatch(messages.join(), /ignoring/);
  mkdirSync(".d-engine-data");
  await use(checkData);
  assert.match(messages.join(), /using .\/d-engine-data and ignoring/);
});
