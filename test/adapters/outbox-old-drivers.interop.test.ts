/** An outbox on postgres.js 3 and Kysely 0.27, which `scripts/install-peers.sh old-drivers` installs. */
import assert from "node:assert/strict";
import { execFile } from "node:child_process";
import { once } from "node:events";
import { mkdirSync, readdirSync, rmSync, symlinkSync } from "node:fs";
import { createRequire } from "node:module";
import { createServer, type AddressInfo, type Socket } from "node:net";
import path from "node:path";
import { describe, test, type TestContext } from "node:test";
import { promisify } from "node:util";
import type { OutboxTransaction } from "d-engine/postgres";
import type postgres from "postgres";
import { copyPackage } from "../support/edited-package.ts";
import { createOutboxSuite, NOT_OPEN, openPool, payloadsOf, untilBacklog } from "../support/outbox-fixture.ts";
import { repoPath } from "../support/paths.ts";
import { findPeer, postgresUrl, WITHOUT_POSTGRES } from "../support/postgres.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const DRIVERS = findPeer("OLD_DRIVERS", "old-drivers");
const skip = WITHOUT_POSTGRES || (DRIVERS === undefined && "run scripts/install-peers.sh old-drivers");
const load = (name: string): unknown => createRequire(`${DRIVERS}/`)(name);

interface Library {
  transact(work: (transaction: OutboxTransaction) => Promise<unknown>): Promise<unknown>;
  end(): Promise<unknown>;
}

const OPEN_LIBRARY: Readonly<Record<string, (url: string) => Library>> = {
  "postgres.js 3": (url) => {
    const sql = (load("postgres") as typeof postgres)(url, { max: 1, prepare: false });
    return { transact: (work) => sql.begin(work), end: () => sql.end() };
  },
  "Kysely 0.27": (url) => {
    const { Kysely, PostgresDialect } = load("kysely") as typeof import("kysely");
    const db = new Kysely({ dialect: new PostgresDialect({ pool: openPool(url) }) });
    return { transact: (work) => db.transaction().execute(work), end: () => db.destroy() };
  },
};

/** Runs `body` in a project whose only driver is postgres.js 3. Resolves with its output once its process has ended by itself. */
async function runProgram(body: string): Promise<string> {
  const project = temporaryDirectory();
  copyPackage(project);
  const modules = path.join(project, "node_modules");
  rmSync(modules);
  mkdirSync(modules);
  for (const name of readdirSync(repoPath("node_modules")))
    if (name !== "pg")
      symlinkSync(
        name === "postgres" ? `${DRIVERS}/node_modules/postgres` : repoPath(`node_modules/${name}`),
        `${modules}/${name}`,
      );
  const program = `import { Engine } from "d-engine"; import { createPostgresStore, openOutbox } from "d-engine/postgres"; ${body}`;
  const options = { cwd: project, timeout: 60_000 };
  return (await promisify(execFile)(process.execPath, ["--input-type=module", "--eval", program], options)).stdout;
}

async function listen(context: TestContext, onSocket: (socket: Socket) => void): Promise<string> {
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    context.after(() => socket.destroy());
    onSocket(socket.on("error", () => {}).resume());
  });
  context.after(() => server.close());
  await once(server.listen(0, "127.0.0.1"), "listening");
  return postgresUrl((server.address() as AddressInfo).port);
}

describe("an outbox", { skip }, () => {
  const { setUp } = createOutboxSuite();

  for (const [name, openLibrary] of Object.entries(OPEN_LIBRARY))
    test(`rejects an ended transaction of ${name} that has added a job, also beside the next`, async (context) => {
      const { url, engine, outbox, closers } = await setUp(context);
      const [library, queue] = [openLibrary(url), engine.queue("q")];
      closers.push(() => library.end());
      let ended: OutboxTransaction;
      await library.transact(async (tx) => {
        for (const data of [1, 2]) await outbox.add((ended = tx), queue, data);
      });
      await library.transact(() => assert.rejects(outbox.add(ended, queue, "late"), NOT_OPEN));
      await untilBacklog(outbox);
      assert.deepEqual(await payloadsOf(queue), [1, 2]);
    });

  test("relays with postgres.js 3", async (context) => {
    const { url } = await setUp(context);
    const output = await runProgram(`import postgres from "postgres";
      const sql = postgres("${url}", { prepare: false });
      const engine = await Engine.open({ dataDir: "memory:", thread: "inline" });
      const outbox = await openOutbox(engine, { database: sql });
      await sql.begin((tx) => outbox.add(tx, engine.queue("q"), "relayed"));
      console.log(await new Promise((resolve) => engine.queue("q").work((job) => resolve(job.data))));
      await Promise.all([engine.close(), sql.end()]);`);
    assert.equal(output, "relayed\n");
  });
});

test("a CA that postgres.js 3 would ignore is rejected", { skip }, async () => {
  const output = await runProgram(`const store = createPostgresStore("${postgresUrl(1)}?sslmode=require&sslrootcert=ca.pem");
    console.log(await store.has("object").catch((error) => error.message));`);
  assert.match(output, /has sslrootcert, which this postgres.js ignores/);
});

test("postgres.js 3 makes one attempt to connect, and leaves no socket behind", { skip }, async (context) => {
  let attempts = 0;
  const closing = await listen(context, (socket) => socket.end(() => attempts++));
  const silent = await listen(context, () => {});
  const output = await runProgram(`const [closing, silent] = ["${closing}", "${silent}"].map((url) => createPostgresStore(url));
    const pending = silent.has("object").catch((error) => error.code);
    console.log(await closing.has("object").catch((error) => error.message));
    for (const store of [closing, silent]) store.close();
    console.log(await pending);`);
  assert.match(output, /the server closed the connection.*\nCLOSED/);
  assert.equal(attempts, 1);
});
