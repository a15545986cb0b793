/** @guarantee shared-directories */
/** Root uses the data directory of an ordinary user. */
import assert from "node:assert/strict";
import * as fs from "node:fs";
import path from "node:path";
import { describe, test, type TestContext } from "node:test";
import { pathToFileURL } from "node:url";
import { FILE_FLAGS, giveSocketToOwner, mkdirForOwner, writeForOwner } from "../../src/host/files/node-file-owner.ts";
import { until } from "../../src/host/test/until.ts";
import { isOwnDirectory } from "../../src/sharing/hosting.ts";
import { installApplication, ScriptedApplication } from "../support/scripted-application.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const ROOT = { uid: 0, gid: 0 };
const USER = { uid: 65_534, gid: 65_534 };
const LINUX = { skip: process.platform !== "linux" && "needs Linux" };
const program = installApplication();
fs.chmodSync(path.dirname(program), 0o755);

function createVolume(uid = USER.uid, mode = 0o755): string {
  const volume = temporaryDirectory();
  fs.chownSync(volume, uid, USER.gid);
  fs.chmodSync(volume, mode);
  return volume;
}

/** A kill may leave temporary names, which nothing reads. */
function listEntriesOfRoot(volume: string): string[] {
  const names = fs.readdirSync(volume, { recursive: true, encoding: "utf8" });
  return names.filter((name) => fs.lstatSync(path.join(volume, name)).uid === 0 && !/[\da-f]{12}\.tmp$/.test(name));
}

/** The process drops its privileges itself, because the user may be unable to execute this Node.js. */
async function start(context: TestContext, { uid, gid }: typeof USER, options: object): Promise<ScriptedApplication> {
  const application = new ScriptedApplication(context, [process.execPath, program]);
  await application.run(`(process.setgroups([]), process.setgid(${gid}), process.setuid(${uid}))`);
  return await application.open(options);
}

const addJob = (application: ScriptedApplication): Promise<number> =>
  application.run(`(await engine.queue("q").add(1), (await engine.queue("q").getCounts()).waiting)`);

describe("a run as root", { skip: process.geteuid?.() !== 0 && "needs root" }, () => {
  test("creates the user's store, shares it in either role, and may be killed", async (context) => {
    const volume = createVolume();
    const backup = { url: pathToFileURL(`${volume}/backup`).href };
    const options = { dataDir: `${volume}/app/data`, audit: { to: `${volume}/audit.log` }, backup };
    const migration = await start(context, ROOT, options);
    await addJob(migration);
    const web = await start(context, USER, options);
    await migration.kill();
    assert.equal(await addJob(web), 2);
    const script = await start(context, ROOT, options);
    assert.equal(await addJob(script), 3);
    await web.close();
    assert.equal(await addJob(script), 4);
    await script.close();
    assert.deepEqual(listEntriesOfRoot(volume), []);
    assert.equal(await addJob(await start(context, USER, options)), 5);
  });

  test("leaves a store usable whose volume belongs to root and to the user's group", async (context) => {
    const dataDir = createVolume(0, 0o2775);
    await (await start(context, USER, { dataDir })).close();
    const script = await start(context, ROOT, { dataDir });
    await addJob(script);
    await script.kill();
    assert.deepEqual(listEntriesOfRoot(dataDir), []);
    // What a kill leaves just before an entry changes its owner.
    for (const name of ["", ...fs.readdirSync(dataDir).filter((each) => /^(?:store-|processes)/.test(each))]) {
      fs.writeFileSync(path.join(dataDir, name, ".1.tmp"), "", { mode: 0o600 });
      fs.mkdirSync(path.join(dataDir, name, ".2.tmp"), 0o700);
    }
    assert.equal(await addJob(await start(context, USER, { dataDir })), 2);
  });

  for (const [mode, subdirectory] of [
    [0o2775, ""],
    [0o775, "/app/data"],
  ] as const)
    test(`shares the first store on its volume of mode ${mode.toString(8)} with only the group`, LINUX, async (context) => {
      const volume = createVolume(0, mode);
      const backup = { url: pathToFileURL(`${createVolume(0, mode)}/backup`).href };
      const options = { dataDir: volume + subdirectory, backup };
      const migration = await start(context, ROOT, options);
      await addJob(migration);
      await until(() => fs.existsSync(new URL(backup.url)));
      await migration.kill();
      for (const entry of [new URL(backup.url), ...listEntriesOfRoot(volume).map((name) => path.join(volume, name))]) {
        const stats = fs.lstatSync(entry);
        assert.deepEqual([stats.gid, stats.mode & 0o067], [USER.gid, 0o060], String(entry));
      }
      const [web, worker] = await Promise.all([start(context, USER, options), start(context, USER, options)]);
      assert.deepEqual([await addJob(web), await addJob(worker)], [2, 3]);
      await web.close();
      await worker.close();
      // This time, the user creates the directory of the sockets.
      fs.rmSync(`${options.dataDir}/processes`, { recursive: true, force: true });
      const restarted = await start(context, USER, options);
      const script = await start(context, ROOT, options);
      await restarted.kill();
      assert.equal(await addJob(script), 4);
      assert.equal(await addJob(await start(context, USER, options)), 5);
    });

  test("lets both root and the user attach to the first store on a group's volume", LINUX, async (context) => {
    const options = { dataDir: createVolume(0, 0o2775) };
    const first = await start(context, ROOT, options);
    const second = await start(context, ROOT, options);
    await addJob(first);
    await first.kill();
    assert.equal(await addJob(second), 2);
    const web = await start(context, USER, options);
    await assert.rejects(second.run("process.exit()"), /has exited/);
    assert.equal(await addJob(web), 3);
  });

  test("does not trust a directory of sockets that a user outside the group could have planted", LINUX, () => {
    const directory = `${createVolume(0, 0o2777)}/processes`;
    fs.mkdirSync(directory);
    fs.chownSync(directory, 1, USER.gid);
    assert.equal(isOwnDirectory(directory), false);
  });

  test("keeps its files private unless a group has been given the volume", () => {
    for (const [gid, mode] of [
      [0, 0o775],
      [0, 0o777],
      [USER.gid, 0o2755],
      [USER.gid, 0o3777],
    ] as const) {
      const volume = createVolume(0, mode);
      fs.chownSync(volume, 0, gid);
      writeForOwner(`${volume}/file`, "");
      assert.equal(fs.statSync(`${volume}/file`).mode & 0o777, 0o600);
    }
  });

  test("gives nothing away through the user's links, or in a directory like /tmp", () => {
    const [volume, sticky, outside] = [createVolume(), createVolume(0, 0o1777), temporaryDirectory()];
    fs.writeFileSync(`${outside}/secret`, "kept");
    fs.symlinkSync(`${outside}/secret`, `${volume}/file`);
    fs.symlinkSync(`${outside}/missing`, `${volume}/dangling`);
    fs.symlinkSync(outside, `${volume}/directory`);
    fs.linkSync(`${outside}/secret`, `${volume}/hard`);
    for (const name of ["file", "dangling"])
      for (const flags of Object.values(FILE_FLAGS)) assert.throws(() => writeForOwner(`${volume}/${name}`, "lost", flags));
    for (const name of ["file", "hard", "directory"]) {
      assert.throws(() => giveSocketToOwner(`${volume}/${name}`), /was replaced/);
      assert.throws(() => mkdirForOwner(`${volume}/${name}`), { code: "EEXIST" });
    }
    writeForOwner(`${volume}/directory/new`, "");
    assert.deepEqual(
      [listEntriesOfRoot(outside).toSorted(), fs.readFileSync(`${outside}/secret`, "utf8")],
      [["new", "secret"], "kept"],
    );
    fs.writeFileSync(`${sticky}/identity`, "");
    fs.chownSync(`${sticky}/identity`, USER.uid, USER.gid);
    mkdirForOwner(`${sticky}/data`);
    assert.deepEqual(listEntriesOfRoot(sticky), ["data"]);
  });
});
