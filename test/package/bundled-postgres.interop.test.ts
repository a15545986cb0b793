/** @guarantee automatic-recovery */
/** A replica that esbuild has bundled, with its store in PostgreSQL. */
import assert from "node:assert/strict";
import { cpSync, symlinkSync } from "node:fs";
import path from "node:path";
import { describe, test, type TestContext } from "node:test";
import { build } from "esbuild";
import { CliProcess } from "../../src/cli/test/processes.ts";
import { MEMBER_TLS } from "../../src/transport/test/certificates.ts";
import { replicaVariables } from "../integration/exiting-process.ts";
import { repoPath } from "../support/paths.ts";
import { openHostedDatabase, poll } from "../support/postgres-replicas.ts";
import { WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

interface Bundling {
  readonly format: "esm" | "cjs";
  readonly driver: "installed" | "bundled";
  readonly defaults?: object;
}

/** Resolves once the application has written, and has then blocked its event loop for good. */
async function startBundle(context: TestContext, url: string, { format, driver, defaults = {} }: Bundling): Promise<CliProcess> {
  const contents = `
    import { writeSync } from "node:fs";
    import { Engine } from "d-engine";
    import pg from "pg";
    Object.assign(pg.defaults, ${JSON.stringify(defaults)});
    const log = (record) => writeSync(1, JSON.stringify(record) + "\\n");
    Engine.open({ log, timeoutMs: 60_000 }).then(async (engine) => {
      await engine.put("k", "");
      writeSync(1, "written\\n");
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0);
    });`;
  const cwd = temporaryDirectory();
  const outfile = path.join(cwd, format === "esm" ? "main.mjs" : "main.cjs");
  const external = driver === "installed" ? ["pg", "postgres"] : [];
  const stdin = { contents, resolveDir: repoPath("test") };
  await build({ stdin, bundle: true, platform: "node", format, external, outfile, logLevel: "error" });
  for (const name of ["worker.mjs", "disk-worker.mjs", "backup-worker.mjs"])
    cpSync(repoPath(`dist/${name}`), path.join(cwd, name));
  if (driver === "installed") symlinkSync(repoPath("node_modules"), path.join(cwd, "node_modules"));
  const program = new CliProcess(context, [outfile], {
    command: [process.execPath],
    cwd,
    environment: await replicaVariables(url),
  });
  await program.waitForOutput(/^written|"failed to /m);
  assert.doesNotMatch(program.stdout, /"failed to /);
  return program;
}

describe("a bundled replica", { skip: WITHOUT_POSTGRES }, () => {
  for (const format of ["esm", "cjs"] as const) {
    test(`in ${format} renews its lease while it is blocked, as the user in pg.defaults`, async (context) => {
      const { server, url } = await openHostedDatabase(context);
      const bundling = { format, driver: "installed", defaults: { user: "app" } } as const;
      const program = await startBundle(context, url.replace("//app:", "//:"), bundling);
      assert.doesNotMatch(program.stdout, /event loop/);
      const newest = "SELECT max(name) FROM d_engine.d_engine_objects WHERE name LIKE '%/heartbeats/%'";
      const heartbeats = new Set<string>();
      await poll(async () => heartbeats.add(JSON.stringify(await server.query(newest))).size > 3);
    });

    test(`in ${format} keeps the TLS of pg.defaults, and says what that costs`, async (context) => {
      const { server, url } = await openHostedDatabase(context);
      await server.requireTls(MEMBER_TLS);
      const program = await startBundle(context, url, {
        format,
        driver: "installed",
        defaults: { ssl: { ca: String(MEMBER_TLS.ca) } },
      });
      assert.match(program.stdout, /pg.defaults has connection settings/);
    });
  }

  test("works with a driver that only its bundle has, and says what that costs", async (context) => {
    const program = await startBundle(context, (await openHostedDatabase(context)).url, { format: "cjs", driver: "bundled" });
    assert.match(program.stdout, /cannot load the PostgreSQL driver/);
  });
});
