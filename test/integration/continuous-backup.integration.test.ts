/** Continuous backup with real engines, threads and files, and the S3 client against a server that misbehaves. */
import assert from "node:assert/strict";
import { createHash } from "node:crypto";
import { once } from "node:events";
import { cpSync, existsSync, readdirSync, readFileSync, renameSync, rmSync, writeFileSync } from "node:fs";
import { createServer, type IncomingMessage, type RequestListener } from "node:http";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { test, type TestContext } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Engine, type BucketRestoreOptions } from "d-engine";
import { createCredentialsLoader, resolveBucketAddress } from "../../src/backup/buckets/bucket-environment.ts";
import { openBucket } from "../../src/backup/buckets/open-bucket.ts";
import { readBackupAt } from "../../src/backup/read-backup.ts";
import { run } from "../../src/cli/test/run-cli.ts";
import { createNodeClock } from "../../src/host/time/node-clock.ts";
import { readText } from "../support/paths.ts";
import { temporaryDirectory } from "../support/temporary-directory.ts";

const encryptionKey = "0123456789abcdef0123456789abcdef";

function createFixture(context: TestContext) {
  const root = temporaryDirectory();
  const at = (name: string): string => path.join(root, name);
  const from = { url: pathToFileURL(at("bucket")).href, encryptionKey };
  const open = async (name: string, thread: "worker" | "inline" = "worker"): Promise<Engine> => {
    const engine = await Engine.open({
      dataDir: name === "memory:" ? name : at(name),
      thread,
      closeTimeoutMs: 60_000,
      backup: { ...from, intervalMs: 20 },
    });
    context.after(() => engine.close());
    await engine.waitReady({ timeoutMs: 60_000 });
    await backedUp(engine);
    return engine;
  };
  const restore = (name: string, options: Partial<BucketRestoreOptions> = {}) =>
    Engine.restore({ from, dataDir: at(name), ...options });
  const objects = (kind: string): string[] =>
    (readdirSync(at("bucket"), { recursive: true }) as string[])
      .filter((name) => name.includes(kind))
      .sort()
      .map((name) => at(`bucket/${name}`));
  return { at, from, open, restore, objects };
}

async function backedUp(engine: Engine): Promise<void> {
  for (
    let status = await engine.maintenance.status();
    status.backup?.restorableRevision !== status.revision;
    status = await engine.maintenance.status()
  )
    await sleep(10);
}

async function putEach(engine: Engine, ...keys: string[]): Promise<void> {
  for (const key of keys) await engine.put(key, key).then(() => backedUp(engine));
}

test("a restore keeps leases and users, and a write whose lease has run out since the backup", async (context) => {
  const { open, restore } = createFixture(context);
  const engine = await open("old");
  await engine.auth.addUser({ name: "alice", password: "correct horse battery" });
  await engine.put("leased", "v", { ttlMs: 3_600_000 });
  const { revision } = await engine.put("brief", "v", { ttlMs: 200 });
  while ((await engine.get("brief")) !== undefined) await sleep(20);
  await engine.close();
  await assert.rejects(restore("then", { toTime: "2200-01-01" }), { code: "INVALID_ARGUMENT", message: /in the future/ });
  assert.equal((await restore("then", { toRevision: revision })).keys, 2);
  const { keys, revision: start } = await restore("new");
  assert.equal(keys, 1);
  const restored = await open("new", "inline");
  assert.notEqual((await restored.get("leased"))?.lease, undefined);
  await assert.rejects(restored.auth.addUser({ name: "alice", password: "correct horse battery" }), { code: "ALREADY_EXISTS" });
  const restorable = Number(/^d_engine_backup_restorable_revision (\d+)$/m.exec(await restored.metrics())?.[1]);
  assert.ok(restorable >= start && restorable < start + 1_000, `${restorable} is near ${start}`);
});

/** @guarantee continuous-backup */
test("backups continue after a restore or a disk rollback, and no two restores share a revision", async (context) => {
  const { at, open, restore } = createFixture(context);
  await (await open("old")).close();
  cpSync(at("old"), at("rolled-back"), { recursive: true });
  const old = await open("old");
  await putEach(old, "a", "b");
  const { revision } = await old.maintenance.status();
  await old.close();
  const rolledBack = await open("rolled-back");
  assert.ok((await rolledBack.maintenance.status()).revision > revision && rolledBack.clusterId !== old.clusterId);
  await rolledBack.close();
  assert.equal((await restore("newest", { dryRun: true })).keys, 0);
  // The writes that the rollback has lost are still there.
  const restores = await Promise.all(["first", "second"].map((name) => restore(name, { timeline: old.clusterId })));
  assert.notEqual(restores[0]!.revision, restores[1]!.revision);
  const second = await open("second");
  await putEach(second, "c");
  await second.close();
  const bootstrap = { n1: "127.0.0.1:1", n2: "127.0.0.1:2" };
  const [n1, n2] = [await restore("n1", { name: "n1", bootstrap }), await restore("n2", { name: "n2", bootstrap })];
  assert.deepEqual([n1.keys, n1.source.timeline, n1.revision], [3, second.clusterId, n2.revision]);
  assert.ok(restores.every(({ revision }) => n1.revision >= revision + 1e9));
});

test("a rollback that goes unnoticed until it has passed its backup starts a new timeline", async (context) => {
  const { at, open, restore } = createFixture(context);
  await (await open("old")).close();
  cpSync(at("old"), at("rolled-back"), { recursive: true, filter: (file) => path.basename(file) !== "origin" });
  const old = await open("old");
  await putEach(old, "a", "b");
  await old.close();
  {
    await using withoutBackup = await Engine.open({ dataDir: at("rolled-back") });
    // These entries change no key, so its revision stays behind.
    for (let entry = 0; entry < 20; entry++) await withoutBackup.delete("missing");
  }
  const rolledBack = await open("rolled-back");
  assert.equal((await rolledBack.maintenance.status()).backup?.timeline, `${old.clusterId}-2`);
  await rolledBack.close();
  await assert.rejects(restore("ambiguous"), /several timelines/);
});

/** @guarantee continuous-backup */
test("a wrong key, a missing object, an unreadable bucket or a used directory fails the restore and writes nothing", async (context) => {
  const { at, from, open, restore, objects } = createFixture(context);
  await assert.rejects(restore("new"), { code: "NOT_FOUND" });
  const engine = await open("old");
  await putEach(engine, "a", "b", "c");
  await engine.close();
  await assert.rejects(restore("old"), /not empty/);
  await assert.rejects(restore("new", { from: { ...from, encryptionKey: "x".repeat(32) } }), /wrong key/);
  await assert.rejects(restore("new", { from: { url: pathToFileURL(objects("base_")[0]!).href } }), { code: "DISK_FAILED" });
  for (const object of objects("_r3_")) rmSync(object);
  await assert.rejects(restore("new"), /gap or a missing object; its restorable revisions are 1 to 2/);
  const base = objects("base_")[0]!;
  writeFileSync(base, readFileSync(base).fill(0, 50, 60));
  await assert.rejects(restore("new", { toRevision: 2 }), { code: "CORRUPT" });
  assert.equal(existsSync(at("new")), false);
});

test("an object whose name states another revision than its content is rejected", async (context) => {
  const { open, restore, objects } = createFixture(context);
  const engine = await open("old");
  await putEach(engine, "a");
  await engine.close();
  for (const object of objects("_r2_")) renameSync(object, object.replace("_r2_", "_r3_"));
  await assert.rejects(restore("new"), { code: "CORRUPT" });
});

test("a replay stops at a revision in the middle of a log entry", async (context) => {
  const { from, open } = createFixture(context);
  const engine = await open("old");
  await Promise.all(["a", "b", "c", "d"].map((key) => engine.put(key, key)));
  await engine.close();
  const state = await readBackupAt(from, { toRevision: 3 });
  const keys = [...state.range({ start: new Uint8Array(0), end: undefined })].map(({ key }) => Buffer.from(key).toString());
  assert.deepEqual([state.revision, keys], [3, ["a", "b"]]);
});

test("the CLI lists and verifies a backup, and restores it to a time", async (context) => {
  const { at, from, open } = createFixture(context);
  const engine = await open("old");
  await putEach(engine, "a");
  await sleep(5);
  await putEach(engine, "b");
  const [time, { hash }] = [await engine.getRevisionTime(2), await engine.maintenance.hash()];
  await engine.close();
  writeFileSync(at("key"), `${encryptionKey}\n`);
  const key = ["--encryption-key-file", at("key")];
  assert.match((await run(["backup", "list", from.url])).stdout, /1 to 3/);
  assert.match((await run(["backup", "verify", from.url, ...key])).stdout, new RegExp(`${hash} at revision 3`));
  assert.match((await run(["backup", "verify", from.url])).stderr, /file: no key was given/);
  for (const environment of [
    { D_ENGINE_BACKUP_ENCRYPTION_KEY: encryptionKey },
    { D_ENGINE_BACKUP_ENCRYPTION_KEY_FILE: at("key") },
  ])
    assert.match((await run(["backup", "verify", from.url], { environment })).stdout, /at revision 3/);
  assert.notEqual((await run(["backup", "verify", from.url, ...key, "--timeline", "0123456789abcdef"])).code, 0);
  const preview = ["snapshot", "restore", from.url, "--data-dir", at("new"), "--dry-run", ...key];
  assert.match((await run([...preview, "--to-revision", "2"])).stdout, /would restore 1 keys/);
  assert.match((await run([...preview, "--bootstrap", "other=a:1"])).stderr, /does not include this member/);
  const restore = ["snapshot", "restore", from.url, "--data-dir", at("new"), "--to-time", time!.toISOString(), ...key];
  assert.match((await run([...restore, "--dry-run"])).stdout, /would restore 1 keys at revision \d{16} /);
  const forMembers = await run([...restore, "--dry-run", "--bootstrap", "default=a:1"]);
  assert.match(forMembers.stdout, /would restore 1 keys at revision \d{16} to .*\n$/);
  assert.equal(existsSync(at("new")), false);
  assert.match(
    (await run(restore)).stdout,
    new RegExp(`restored 1 keys at revision \\d{16} [^]*RESTORE_TO=${time!.toISOString()}`),
  );
});

test("the commands in the guide run", async (context) => {
  const { at, from, open } = createFixture(context);
  const engine = await open("old");
  await putEach(engine, "a");
  await engine.close();
  const guide = readText("docs/backups.md");
  const commands = [...guide.matchAll(/`d-engine ([^`]* URL[^`]*)`/g)].map((match) => match[1]!);
  assert.ok(commands.length >= 5);
  for (const [i, command] of commands.entries()) {
    // The backup is not ten minutes old yet.
    const values: Record<string, string> = {
      URL: from.url,
      DIRECTORY: at(`new${i}`),
      N: "2",
      '"10 minutes ago"': "0 seconds ago",
    };
    const { code, stderr } = await run(
      command.match(/"[^"]*"|\S+/g)!.map((word) => values[word] ?? word),
      { environment: { D_ENGINE_BACKUP_ENCRYPTION_KEY: encryptionKey } },
    );
    assert.equal(code, 0, `${command}: ${stderr}`);
  }
});

/** Returns a client of a server with this handler. Its timers run `speed` times as fast. */
async function serveBucket(context: TestContext, handler: RequestListener, speed = 1) {
  const server = createServer(handler).listen(0, "127.0.0.1");
  await once(server, "listening");
  const address = resolveBucketAddress(`s3://bucket/a b?endpoint=http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const credentials = createCredentialsLoader(undefined, {
    AWS_ACCESS_KEY_ID: "id",
    AWS_SECRET_ACCESS_KEY: "secret",
    AWS_SESSION_TOKEN: "token",
  });
  const clock = createNodeClock();
  const bucket = openBucket(address, credentials, { ...clock, setTimer: (ms, callback) => clock.setTimer(ms / speed, callback) });
  context.after(() => [bucket.close(), server.close()]);
  return bucket;
}

test("an upload that the server receives but never confirms fails for lack of progress", async (context) => {
  const bucket = await serveBucket(context, (request) => request.resume(), 100);
  await assert.rejects(bucket.create("name", new Uint8Array(1 << 20)), { code: "UNAVAILABLE", message: /no progress/ });
});

test("a request fails if the server switches protocols", { timeout: 30_000 }, async (context) => {
  const bucket = await serveBucket(context, (_, response) =>
    response.writeHead(101, { connection: "upgrade", upgrade: "h2c" }).end(),
  );
  await assert.rejects(bucket.get("name"), { code: "UNAVAILABLE", message: /switched protocols/ });
});

test("a PUT is path-style, with a length and a signed payload hash, and without chunking or newer checksums", async (context) => {
  const requests: IncomingMessage[] = [];
  const bucket = await serveBucket(context, (request, response) =>
    requests.push(request.resume().on("end", () => response.end())),
  );
  const body = new Uint8Array(200_000);
  await bucket.create("name", body);
  const { url, headers } = requests[0]!;
  const sha256 = createHash("sha256").update(body).digest("hex");
  assert.deepEqual([url, headers["content-length"], headers["x-amz-content-sha256"]], ["/bucket/a%20b/name", "200000", sha256]);
  assert.match(
    headers.authorization!,
    /SignedHeaders=content-md5;host;if-none-match;x-amz-content-sha256;x-amz-date;x-amz-security-token,/,
  );
  assert.doesNotMatch(Object.keys(headers).join(), /encoding|checksum|trailer/);
  await assert.rejects(
    bucket.list("", () => {}),
    /not a bucket listing/,
  );
});

test("a listing has the server's timestamps, unless they are missing or have no time zone", async (context) => {
  const items = ["2026-01-02T03:04:05.000Z", "2026-01-02T03:04:05", ""].map(
    (time, at) => `<Contents><Key>a b/${at}</Key><LastModified>${time}</LastModified></Contents>`,
  );
  const bucket = await serveBucket(context, (_, response) =>
    response.end(`<ListBucketResult>${items.join("")}</ListBucketResult>`),
  );
  const times: (number | undefined)[] = [];
  await bucket.list("", ({ storedAt }) => times.push(storedAt?.getTime()));
  assert.deepEqual(times, [Date.UTC(2026, 0, 2, 3, 4, 5), undefined, undefined]);
});

test("a listing retains neither its pages nor its continuation tokens", async (context) => {
  const [pages, padding] = [20, " ".repeat(2 << 20)];
  let served = 0;
  const bucket = await serveBucket(context, (_, response) => {
    const next =
      `<IsTruncated>${++served < pages}</IsTruncated><NextContinuationToken>the ` +
      `token of page ${served}</NextContinuationToken>`;
    response.end(
      `<ListBucketResult>${next}<Contents><Key>a b/the name of object ${served}</Key></Contents>${padding}</ListBucketResult>`,
    );
  });
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc") as () => void;
  const names: string[] = [];
  const heapBytes: number[] = [];
  await bucket.list("", ({ name }) => {
    names.push(name);
    collectGarbage();
    // Node.js keeps a large string outside the heap.
    heapBytes.push(process.memoryUsage().heapUsed + process.memoryUsage().external);
  });
  assert.equal(names.length, pages);
  assert.ok(heapBytes.at(-1)! - heapBytes[1]! < 5 * padding.length, heapBytes.join());
});

test("without credentials in the environment, the AWS provider chain reads a profile", async () => {
  const file = path.join(temporaryDirectory(), "credentials");
  writeFileSync(file, "[backup]\naws_access_key_id = from-profile\naws_secret_access_key = secret\n");
  Object.assign(process.env, { AWS_SHARED_CREDENTIALS_FILE: file, AWS_PROFILE: "backup" });
  assert.equal((await createCredentialsLoader(undefined, {})()).accessKeyId, "from-profile");
});

test("a member without a directory warns of an earlier one's backup, unlike a restored member", async (context) => {
  const { open, restore } = createFixture(context);
  let warnings = 0;
  const onWarning = ({ message }: Error): void => void (warnings += Number(message.includes("an earlier data directory")));
  process.on("warning", onWarning);
  context.after(() => process.off("warning", onWarning));
  await (await open("lost")).close();
  await restore("restored");
  await (await open("restored")).close();
  assert.equal(warnings, 0);
  await (await open("memory:")).close();
  assert.equal(warnings, 1);
});
