import assert from "node:assert/strict";
import { readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { PassThrough } from "node:stream";
import { test } from "node:test";
import { setTimeout as sleep } from "node:timers/promises";
import { ROOT } from "../../../test/support/paths.ts";
import { startServed } from "../../server/test/wire.ts";
import { temporaryDirectory } from "../test/processes.ts";
import { run } from "../test/run-cli.ts";
import { APP_CREDENTIALS, startServerWithUsers } from "../../remote/test/users.ts";
import { EXIT } from "../exit.ts";
import { createCliClient } from "../test/cli-client.ts";

const APP = `${APP_CREDENTIALS.username}:${APP_CREDENTIALS.password}`;

test("revert asks first, keeps a key that changes meanwhile, and needs permission on the prefix", async (context) => {
  const { address, engine } = await startServerWithUsers(context, { prefix: "app/" });
  const app = createCliClient(address, APP);
  await engine.put("app/a", "1");
  const { revision } = await engine.put("app/b", "2");
  await engine.delete({ prefix: "app/" });
  const revert = `revert --prefix app/ --to ${revision}`;
  await app.expectOutput(`${revert} --dry-run`, /create +app\/a +- +1\n.*\nrevision 3: 2 to create/);
  assert.match((await app.exec(revert)).stderr, /nothing was changed; use --yes/);
  await app.expectFailure(`revert --all --to ${revision} --yes`, EXIT.rejected, /permission denied/);
  await app.expectFailure("revert --prefix app/ --to yesterday", EXIT.usage, /--to: must be a time/);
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
  await app.expectFailure("import", EXIT.rejected, /permission denied/, { stdin: '{"key":"c","value":""}' });
});

test("the commands of the undo guide restore the deleted prefix and copy it", async (context) => {
  const { address, engine } = await startServed(context, {}, { thread: "inline" });
  const directory = temporaryDirectory(context);
  const guide = readFileSync(path.join(ROOT, "docs/guides/undo.md"), "utf8");
  for (const [, command] of guide.matchAll(/^ {4}(\S.*)$/gm)) {
    const [program, ...args] = command!
      .match(/"[^"]*"|\S+/g)!
      .map((word) => (/\.(db|jsonl)$/.test(word) ? path.join(directory, word) : word.replaceAll('"', "")));
    if (program === "sleep") {
      await sleep(1_000 * Number(args[0]));
      continue;
    }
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
