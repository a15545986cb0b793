import assert from "node:assert/strict";
import path from "node:path";
import { test } from "node:test";
import { promisify } from "node:util";
import type { SessionData } from "express-session";
import { Engine } from "d-engine";
import { readArchive, writeTree } from "../fixtures/archive.ts";
import { createExpressSessionStore } from "d-engine/express-session";
import { temporaryDirectory } from "../support/temporary-directory.ts";

test("a store works at feature level 1, and still finds a user's sessions after the upgrade", { timeout: 120_000 }, async () => {
  const [directory, dataDir] = [temporaryDirectory(), temporaryDirectory()];
  writeTree(directory, readArchive("1.0.0-rc.1", "snapshot"));
  await Engine.restore({ from: path.join(directory, "snapshot.db"), dataDir });
  await using engine = await Engine.open({ dataDir, timeoutMs: 60_000 });
  type Data = SessionData & { user: string };
  const store = createExpressSessionStore(engine, { userOf: (session) => (session as Data).user });
  const cookieOf = (maxAge: number) => ({ originalMaxAge: maxAge, expires: new Date(Date.now() + maxAge).toJSON() });
  for (const id of ["a", "b", "c"])
    await promisify(store.set.bind(store))(id, { cookie: cookieOf(3_600_000), user: id === "c" ? "bob" : "ann" } as never);
  const load = async (): Promise<Data> => (await store.listByUser("bob"))[0] as never;
  const get = promisify(store.get.bind(store));
  await promisify(store.set.bind(store))("c", Object.assign((await get("c"))!, { cookie: cookieOf(3_700_000) }));
  assert.equal((await load()).cookie.originalMaxAge, 3_700_000);
  assert.equal(await store.destroyByUser("ann", { except: "b" }), 1);
  assert.equal((await engine.maintenance.status()).featureLevels.cluster, 1);
  await engine.cluster.finishUpgrade();
  await promisify(store.set.bind(store))("d", { cookie: cookieOf(3_600_000), user: "ann" } as never);
  assert.deepEqual([await store.destroyByUser("ann"), await store.ids()], [2, ["c"]]);
});
