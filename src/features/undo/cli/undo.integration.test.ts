import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { PassThrough } from "node:stream";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { pathToFileURL } from "node:url";
import { ROOT, readText } from "../../../../test/support/paths.ts";
import { startServed } from "../../../server/test/wire.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { Engine } from "../../../index.ts";
import { APP_CREDENTIALS, ROOT_CREDENTIALS, startServerWithUsers } from "../../../remote/test/users.ts";
import { EXIT } from "../../../cli/exit.ts";
import { createCliClient } from "../../../cli/test/cli-client.ts";
import { temporaryDirectory } from "../../../../test/support/temporary-directory.ts";

const APP = `${APP_CREDENTIALS.username}:${APP_CREDENTIALS.password}`;

test("revert asks first, keeps a key that changes meanwhile, and needs permission on the prefix", async (context) => {
  const { address, engine } = await startServerWithUsers(context, { prefix: "app/" });
  const app = createCliClient(address, APP);
  await engine.put("app/a", "1");
  const { revision } = await engine.put("app/b", "2");
  await engine.delete({ prefix: "app/" });
  const revert = `revert --prefix app/ --to ${revision}`;
  await app.expectOutput(`${revert} --dry-run`, /create +app\/a +- +1\n.*\nrevision 3, written at \S+: 2 to create/);
  assert.match((await app.exec(revert)).stderr, /nothing was changed; use --yes/);
  await app.expectFailure(`revert --all --to ${revision} --yes`, EXIT.rejected, /permission denied/);
  await app.expectFailure("revert --prefix app/ --to yesterday", EXIT.usage, /--to: must be a time/);
  await app.expectFailure(`${revert} --from file:///missing`, EXIT.rejected, /^d-engine: file:\S+ has no backup/);
  await app.expectFailure(`${revert} --from s3://`, EXIT.usage, /URL: must be s3:/);
  await app.expectFailure(`${revert} --timeline 1`, EXIT.usage, /--timeline requires the URL/);
  const { changes, applied } = JSON.parse((await app.exec(`${revert} --dry-run --output json`)).stdout) as Record<
    string,
    unknown
  >;
  assert.deepEqual(
    [applied, changes],
    [
      0,
      [
        { key: "app/a", kind: "create", value: "1" },
        { key: "app/b", kind: "create", value: "2" },
      ],
    ],
  );
  await app.expectFailure("revert --prefix app/ --to 2001-01-01", EXIT.rejected, /a backup/);

  const stdin = new PassThrough();
  const onPrint = (text: string): void => {
    if (text.includes("[y/N]")) void engine.put("app/b", "late").then(() => stdin.write("y\n"));
  };
  const { code, stdout } = await app.exec(revert, { stdin, isTty: true, onPrint });
  assert.equal(code, EXIT.negative);
  assert.match(stdout, /kept app\/b, which changed after the preview\napplied 1 of 2 changes\n$/);
  await app.expectOutput("export --prefix app/", '{"key":"app/a","value":"1"}\n{"key":"app/b","value":"late"}\n');
  await app.expectOutput("import --namespace app/", /^1 created/, { stdin: '{"key":"c","value":{"base64":"/w=="}}' });
  assert.deepEqual([...(await engine.get("app/c"))!.value], [255]);
  await app.expectFailure("import missing.jsonl", EXIT.usage, /failed to read missing.jsonl: ENOENT/);
  await app.expectFailure("import", EXIT.rejected, /permission denied/, { stdin: '{"key":"c","value":""}' });
});

/** @guarantee history-and-revert */
test("history and export reveal neither the keys nor the authors of a range that the user cannot read", async (context) => {
  const { address, engine } = await startServerWithUsers(context, { prefix: "app/" });
  const [app, root] = [createCliClient(address, APP), createCliClient(address, `root:${ROOT_CREDENTIALS.password}`)];
  await root.exec("put apple secret");
  await root.exec("put app/a 1");
  await app.expectOutput("history a --namespace app/", /^revision.*\n3 +\S+ +put +root +1\n$/);
  for (const command of ["history apple", "history app --prefix", "export --prefix app", "export --all --rev 2"]) {
    const { code, stdout, stderr } = await app.exec(command);
    assert.deepEqual([code, stdout], [EXIT.rejected, ""], command);
    assert.match(stderr, /permission denied/);
  }
  await assert.rejects(engine.as("app").scanHistory({ all: true })[Symbol.asyncIterator]().next(), { code: "PERMISSION_DENIED" });
});

/** @guarantee history-and-revert */
test("revert reads a namespace from a continuous backup, also in a cluster that was restored from it", async (context) => {
  const directory = temporaryDirectory();
  const from = { url: pathToFileURL(path.join(directory, "bucket")).href, encryptionKey: "k".repeat(32) };
  const old = await Engine.open({ dataDir: path.join(directory, "old"), backup: from, closeTimeoutMs: 120_000 });
  context.after(() => old.close());
  while ((await old.maintenance.status()).backup?.restorableRevision === undefined) await sleep(20);
  await Promise.all([old.put("a/b/k", "1"), old.put("a/k", "outside"), old.put("k", "outside")]);
  await old.put("a/b/leased", "", { ttlMs: 600_000 });
  const { revision } = await old.put(Uint8Array.of(97, 47, 98, 47, 255), Uint8Array.of(254));
  const time = (await old.getRevisionTime(revision))!;
  await sleep(100);
  await old.delete({ all: true });
  await old.close();

  await Engine.restore({ from, dataDir: path.join(directory, "new") });
  const engine = await Engine.open({ dataDir: path.join(directory, "new") });
  context.after(() => engine.close());
  const client = engine.namespace("a/").namespace("b/");
  for await (const version of client.scanHistory({ all: true })) assert.fail(`revision ${version.revision} was compacted`);
  await assert.rejects(client.planRevert({ all: true }, { to: time }), { code: "COMPACTED" });
  await assert.rejects(client.planRevert({ all: true }, { to: time, from: { url: from.url } }), /no key was given/);
  assert.deepEqual((await client.planRevert({ all: true }, { to: "now", from })).changes, []);
  const plan = await client.planRevert({ all: true }, { to: time, from });
  assert.deepEqual([plan.toRevision, plan.writtenAt, plan.skipped], [revision, time, [{ key: "leased", reason: "leased" }]]);
  assert.deepEqual(await plan.apply(), { applied: 2, conflicts: [] });
  const { kvs } = await engine.range({ all: true });
  assert.deepEqual(
    kvs.map(({ keyBytes, value }) => Buffer.concat([keyBytes, value]).toString("latin1")),
    ["a/b/k1", "a/b/\xFF\xFE"],
  );
});

test("the mistakes of a restore are reported with the CLI's flags", async () => {
  const directory = temporaryDirectory();
  const restore = async (...args: string[]): Promise<string> => (await run(["snapshot", "restore", ...args])).stderr;
  const target = ["--data-dir", path.join(directory, "new")];
  assert.match(await restore("file:///missing", ...target, "--to-time", "2200-01-01"), /--to-time: \S+ is in the future/);
  assert.match(await restore(directory, ...target), /EISDIR; a continuous backup is specified as/);
  assert.match(await restore("file:///missing", "--data-dir", path.join(ROOT, "docs")), /^d-engine: --data-dir: .* is not empty/);
});

test("the commands of the undo guide restore the deleted prefix and copy it", async (context) => {
  const directory = temporaryDirectory();
  const backup = { url: pathToFileURL(path.join(directory, "bucket")).href, encryptionKey: "k".repeat(32) };
  writeFileSync(path.join(directory, "backup.key"), backup.encryptionKey);
  const { address, engine } = await startServed(context, {}, { thread: "inline", dataDir: path.join(directory, "data"), backup });
  const waitForBackup = async (revision: number): Promise<void> => {
    while (((await engine.maintenance.status()).backup?.restorableRevision ?? 0) < revision) await sleep(20);
  };
  await waitForBackup(1);
  const guide = readText("docs/backups.md")
    .replaceAll(/\\\n +/g, "")
    .replaceAll(/^```[^]*?^```$/gm, "");
  for (const [, command] of guide.matchAll(/^ {4}(\S.*)$/gm)) {
    const [, ...args] = command!
      .match(/"[^"]*"|\S+/g)!
      .map((word) =>
        /\.(db|jsonl|key)$/.test(word) ? path.join(directory, word) : word.replaceAll('"', "").replace(/^s3:.*/, backup.url),
      );
    if (args.includes(backup.url)) await waitForBackup(3);
    const output = args.at(-2) === ">" ? args.splice(-2)[1] : undefined;
    const { code, stdout, stderr } = await run(args, { environment: { D_ENGINE_ENDPOINTS: address } });
    assert.equal(code, EXIT.ok, `${command}: ${stderr}`);
    if (output !== undefined) writeFileSync(output, stdout);
    if (args.includes("--yes")) assert.match(stdout, args.includes("--from") ? /applied 1 of 1/ : /applied 2 of 2/);
  }
  const { kvs } = await engine.range({ prefix: "staging/config/" });
  assert.deepEqual(
    kvs.map((kv) => kv.text()),
    ["example.com", "8080"],
  );
});
