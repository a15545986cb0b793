import assert from "node:assert/strict";
import { test } from "node:test";
import { Engine } from "../../index.ts";
import { APP_CREDENTIALS, startServerWithUsers } from "../../remote/test/users.ts";
import { startServed } from "../../server/test/wire.ts";
import { EXIT } from "../exit.ts";
import { createCliClient } from "../test/cli-client.ts";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";

const APP = `${APP_CREDENTIALS.username}:${APP_CREDENTIALS.password}`;

/** @guarantee authorization */
test("history shows each version of a key and its author to users who may read the key", async (context) => {
  const { address, engine } = await startServerWithUsers(context, { prefix: "app/" });
  const [app, root] = [createCliClient(address, APP), createCliClient(address, "root:right")];
  await app.expectFailure("history app/k", EXIT.negative, /^$/);
  await app.expectOutput("put app/k one", "revision 2\n");
  await root.expectOutput("put other v", "revision 3\n");
  await root.expectOutput("del app/k", "1\n");
  const lease = await engine.lease({ ttlMs: 60_000, keepAlive: false });
  await engine.put("app/k", "two\n9  put  root  forged", { lease });
  await app.expectOutput(`lease revoke ${lease.id}`, "revision 6\n");
  await app.expectOutput("put app/k", "revision 7\n", { stdin: Uint8Array.of(255) });
  const time = async (revision: number): Promise<string> => (await engine.getRevisionTime(revision))!.toISOString();
  const rows = [
    "revision  time                      kind        author  value",
    `7         ${await time(7)}  put         app     0xff`,
    `6         ${await time(6)}  revocation  app`,
    `5         ${await time(5)}  put         -       "two\\n9  put  root  forged"`,
    `4         ${await time(4)}  delete      root`,
    `2         ${await time(2)}  put         app     one`,
  ];
  await app.expectOutput("history app/k", `${rows.join("\n")}\n`);
  const oldest = `{"revision":2,"time":"${await time(2)}","kind":"put","value":"one","author":"app"},{"revision":4,"time":"${await time(4)}","kind":"delete","author":"root"}`;
  await app.expectOutput("history app/ --prefix --limit 1", /key +value\n7 +\S+Z +put +app +app\/k +0xff\n$/);
  await app.expectOutput("history app/k --order ascend --limit 2 -o json", `{"versions":[${oldest}],"more":true}\n`);
  await app.expectFailure("history other", EXIT.rejected, /permission denied/);
  await createCliClient(address).expectFailure("history app/k", EXIT.rejected, /specify --user/);

  await root.expectOutput("compact 7", /7/);
  await app.expectOutput("history app/k", /value\n7 +\S+Z +put +app +0xff\n$/);
  await root.expectOutput("history other", /value\n3 +- +put +root +v\n$/);
});

test("history paginates many large versions without skipping any", async (context) => {
  const { address, engine } = await startServerWithUsers(context, { prefix: "app/" });
  const values = Array.from({ length: 2_500 }, (_, i) => String(i).repeat(i % 500 === 0 ? 100_000 : 1));
  await Promise.all(values.map((value) => engine.put("app/k", value)));
  await engine.put("app/later", "");
  const valuesOf = async (options: string): Promise<unknown> => {
    const { stdout } = await createCliClient(address, APP).exec(`history app/k -o json ${options}`);
    return (JSON.parse(stdout) as { readonly versions: readonly { readonly value: string }[] }).versions.map(
      ({ value }) => value,
    );
  };
  assert.deepEqual(await valuesOf("--order ascend --limit 0"), values);
  assert.deepEqual(await valuesOf("--order descend"), values.slice(-100).toReversed());
});

test("history shows a key's version right after a restore, before any write", async (context) => {
  const { engine } = await startServed(context, {}, { thread: "inline" });
  await engine.put("k", "saved");
  const dataDir = temporaryDirectory();
  await Engine.restore({ from: engine.maintenance.snapshot(), dataDir, name: "n1" });
  const { address } = await startServed(context, {}, { dataDir, thread: "inline" });
  await createCliClient(address).expectOutput("history k", /value\n2 +- +put +- +saved\n$/);
  await createCliClient(address).expectFailure("history none", EXIT.negative, /^$/);
});
