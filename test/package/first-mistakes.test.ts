import assert from "node:assert/strict";
import { readdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { Engine } from "d-engine";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("new Engine() points to open()", () => {
  assert.throws(() => Reflect.construct(Engine as never, []), /use await Engine\.open\(/);
});

test("a project's own directory is rejected as dataDir, and left untouched", async () => {
  const dataDir = temporaryDirectory();
  writeFileSync(path.join(dataDir, "package.json"), "{}");
  await assert.rejects(Engine.open({ dataDir }), {
    code: "INVALID_ARGUMENT",
    message: /a directory of its own, such as .*data$/,
  });
  assert.deepEqual(readdirSync(dataDir), ["package.json"]);
});

test("a queue rejects a handler that is passed to anything but work()", async () => {
  await using engine = await Engine.open({ dataDir: "memory:" });
  const handler = (): void => {};
  const expected = { code: "INVALID_ARGUMENT", message: /got a function/ };
  assert.throws(() => Reflect.apply(engine.queue, engine, ["q", {}, handler]), expected);
  await assert.rejects(engine.queue("q").upsertSchedule("s", "* * * * *", handler), expected);
  await assert.rejects(engine.queue("q").add(handler), expected);
});

test("a backup's URL and store are not interchangeable, and no error reveals a password", async () => {
  const [url, pool] = ["postgres://app:hunter2@db/app", { query(): void {} }];
  const open = (backup: object): Promise<Engine> => Engine.open({ dataDir: "memory:", backup });
  await assert.rejects(open({ url: pool }), /a pool or an ObjectStore goes in backup\.store$/);
  await assert.rejects(open({ store: url }), /^(?!.*hunter2).*a URL goes in backup\.url$/);
  await assert.rejects(open({ url, store: pool }), /cannot be combined with backup\.url$/);
});
