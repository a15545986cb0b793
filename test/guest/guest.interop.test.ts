/** @guarantee host-isolation */
/** The package leaves a process as it found it, except for what docs/lifecycle.md#what-d-engine-adds-to-your-process lists. */
import assert from "node:assert/strict";
import { test } from "node:test";
import { fileURLToPath } from "node:url";
import pg from "pg";
import { startOnEmptyDisk } from "../docs/framework-guides.ts";
import { repoUrl } from "../support/paths.ts";
import { PostgresServer, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";
import { compareSnapshots, takeSnapshot } from "./process-snapshot.ts";

const PROGRAM = fileURLToPath(repoUrl("test/guest/guest-process.ts"));
const DOCUMENTED = [
  /^globalThis\.Symbol\(d-engine\.\w+\)$/,
  /^listener [01] of process for (?:exit|SIGINT|SIGTERM)$/,
  // Node.js pipes the output of each worker thread.
  /^listener \d of std(?:out|err) for (?:close|error|finish|unpipe)$/,
];

for (const stopsBy of ["application", "handleSignals"]) {
  test(`no feature changes the process or its packages, if ${stopsBy} stops it`, { skip: WITHOUT_POSTGRES }, async (context) => {
    const server = await PostgresServer.start();
    context.after(() => server.close());
    const { url } = server;
    const application = { cwd: temporaryDirectory(), args: [PROGRAM, url, stopsBy], url };
    const { program } = await startOnEmptyDisk(context, application, { D_ENGINE_DATA_DIR: "data" });
    const changesWhen = async (phase: string): Promise<string[]> =>
      JSON.parse((await program.waitForOutput(new RegExp(`^${phase} (.*)\n`, "m"), 120_000))[1]!) as string[];
    const undocumentedWhen = async (phase: string): Promise<string[]> =>
      (await changesWhen(phase)).filter((path) => !DOCUMENTED.some((pattern) => pattern.test(path)));

    assert.deepEqual(await changesWhen("imported"), []);
    assert.deepEqual(await undocumentedWhen("open"), []);
    program.child.kill("SIGTERM");
    if (stopsBy === "application") assert.deepEqual([await undocumentedWhen("signaled"), await changesWhen("exiting")], [[], []]);
    // Our signal listeners stay until the end, so that a repeated signal cannot interrupt the stop.
    else assert.deepEqual(await undocumentedWhen("exiting"), []);
    assert.equal(await program.exited, 0, program.stderr);
  });
}

test("the comparison detects a replaced function, a patched prototype, a new global and a listener", (context) => {
  const before = takeSnapshot({ pg });
  const listener = (): void => {};
  context.mock.method(process, "kill");
  context.mock.method(pg.Client.prototype, "query");
  Reflect.set(globalThis, "leaked", true);
  process.on("SIGHUP", listener);
  const changes = compareSnapshots(before, takeSnapshot({ pg }));
  process.off("SIGHUP", listener);
  Reflect.deleteProperty(globalThis, "leaked");
  assert.deepEqual(changes, [
    "globalThis.leaked",
    "listener 0 of process for SIGHUP",
    "pg.Client.prototype.query",
    "process.kill",
  ]);
});
