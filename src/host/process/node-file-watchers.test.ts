import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { matchFileWatcher, restartsOnWrite } from "./node-file-watchers.ts";

test("a file watcher is recognized by its command line, unless it only runs the application once", () => {
  for (const [command, watcher] of [
    ["node /app/node_modules/.bin/nodemon", "nodemon"],
    ["node /my app/node_modules/nodemon/bin/nodemon.js server.js", "nodemon"],
    ["node /app/node_modules/.bin/tsx watch server.ts", "tsx"],
    ["node /app/node_modules/tsx/dist/cli.mjs watch server.ts", "tsx"],
    ["node /app/node_modules/.bin/nest start --watch", "nest"],
    ["node /app/node_modules/@nestjs/cli/bin/nest.js start api --debug -w", "nest"],
    ["node /app/node_modules/.bin/tsx server.ts watch ", undefined],
    ["node /app/node_modules/.bin/nest start", undefined],
    ["node /app/node_modules/.bin/nest start --watchAssets", undefined],
    ["node /srv/nodemon/server.js", undefined],
    ["sh -c tsx watch client.ts & node server.js", undefined],
  ] as const)
    assert.equal(matchFileWatcher(command), watcher, command);
});

test("pm2 --watch restarts on a write to a visible directory of the project", () => {
  const env = { pm_cwd: path.resolve("/app"), watch: "true" };
  const directories = ["/app/data", "/app/.d-engine-data", "/app/node_modules/data", "/application"];
  assert.deepEqual(
    directories.map((directory) => restartsOnWrite(env, path.resolve(directory))),
    [true, false, false, false],
  );
  for (const other of [{ watch: "false" }, { ignore_watch: "data" }, { pm_cwd: undefined }])
    assert.equal(restartsOnWrite({ ...env, ...other }, path.resolve("/app/data")), false);
});
